//! Shell. Command-line runner for [`e2e::torture`], which injects faults and checks every key.

fn main() -> anyhow::Result<()> {
    shell::panic::abort_on_panic();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    e2e::scenario(e2e::torture::run(&arguments))
}
