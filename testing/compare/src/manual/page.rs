//! Pure. Finds the benchmarks in the template of the page, and inserts their results.

/// A line that starts with [`COMMAND`] is a benchmark, and [`CONDITIONS`] stands for the versions
/// and the hardware.
pub(super) const TEMPLATE: &str = include_str!("template.txt");
const COMMAND: &str = "$ cargo xtask bench ";
const CONDITIONS: &str = "$ conditions";

/// Returns the arguments of each benchmark.
pub(super) fn commands(template: &str) -> Vec<&str> {
    template.lines().filter_map(|line| line.strip_prefix(COMMAND)).collect()
}

/// Returns the Markdown tables of `output`, each after an empty line. Goals are for contributors,
/// so their column is left out.
pub(super) fn tables(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    let mut text = String::new();
    for table in lines.split(|line| !line.starts_with("| ")) {
        let Some(header) = table.first() else { continue };
        let goal = header.split('|').position(|name| name.trim() == "goal");
        text.push('\n');
        for line in table {
            let fields = line.split('|').enumerate().filter(|(column, _)| Some(*column) != goal);
            text += &Vec::from_iter(fields.map(|(_, field)| field)).join("|");
            text.push('\n');
        }
    }
    text
}

/// Returns the page. `tables` holds the results of [`commands`], in their order.
pub(super) fn render(template: &str, conditions: &str, tables: &[String]) -> String {
    let mut tables = tables.iter().map(String::as_str);
    let line = |line: &str| match line.strip_prefix("$ ") {
        Some(_) if line == CONDITIONS => conditions.to_owned(),
        Some(command) => format!("```sh\n{command}\n```\n{}", tables.next().unwrap_or_default()),
        None => format!("{line}\n"),
    };
    template.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn every_command_of_the_template_is_valid() {
        let commands = commands(TEMPLATE);
        let n_placeholders = TEMPLATE.lines().filter(|line| line.starts_with("$ ")).count();
        assert_eq!(commands.len() + 1, n_placeholders);
        for arguments in commands {
            let parsed = crate::Cli::try_parse_from(format!("compare {arguments}").split(' '));
            assert!(parsed.is_ok(), "{arguments}: {parsed:?}");
        }
    }

    #[test]
    fn tables_follow_their_command_without_goals_and_progress() {
        let output = "loading\n| a | goal |\n| - | - |\n| 1 | missed |\n\n| b |\n| - |\n1 missed\n";
        let template = "# Title\n$ conditions\n$ cargo xtask bench json\nEnd\n";
        assert_eq!(
            render(template, "| CPU |\n", &[tables(output)]),
            "# Title\n| CPU |\n```sh\ncargo xtask bench json\n```\n\n\
             | a |\n| - |\n| 1 |\n\n| b |\n| - |\nEnd\n"
        );
    }
}
