//! Shell. `hot-paths CASE N` runs N operations of one case, so that callgrind can count their
//! instructions. Without arguments it lists the cases.

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [name, n_operations] = args.as_slice() else {
        return hot_paths::cases().for_each(|case| println!("{}\t{case}", case.n_operations));
    };
    let case = hot_paths::cases().find(|case| case.name == name).expect("unknown case");
    let n_operations: u32 = n_operations.parse().expect("N must be a number");
    let mut operation = (case.prepare)();
    for _ in 0..n_operations {
        operation();
    }
}
