//! Lists the slowest crates of a build, and the slowest tests of a run.

/// Length of each list.
const SHOWN: usize = 15;

/// Returns the slowest tests in the output of test programs that ran with `--report-time`.
pub(crate) fn slowest_tests(output: &str) -> String {
    let test = |line: &str| {
        let (name, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
        Some((result.rsplit_once('<')?.1.strip_suffix("s>")?.parse().ok()?, name.to_owned()))
    };
    table("tests", output.lines().filter_map(test).collect())
}

/// Returns the slowest crates in the report of `cargo --timings`. The report is a page, and its script has the data with
/// one field on each line.
pub(crate) fn slowest_crates(page: &str) -> String {
    let units = page.split("const UNIT_DATA = [").nth(1).and_then(|rest| rest.split("\n];").next());
    let unit = |text: &str| {
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.trim().strip_prefix(&format!("\"{name}\": ")))?;
            Some(value.trim_end_matches(',').replace(['"', '\\'], ""))
        };
        let name = format!("{} {}", field("name")?, field("target")?.trim());
        Some((field("duration")?.parse().ok().filter(|seconds| *seconds > 0.0)?, name))
    };
    table("crates", units.unwrap_or_default().split("\n  {").filter_map(unit).collect())
}

fn table(what: &str, mut rows: Vec<(f64, String)>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    rows.sort_by(|a, b| b.0.total_cmp(&a.0));
    let total: f64 = rows.iter().map(|(seconds, _)| seconds).sum();
    let slowest = rows.iter().take(SHOWN).map(|(seconds, name)| format!("{seconds:17.1} s  {}\n", name.trim()));
    format!("{total:17.1} s  all {} {what}; the slowest:\n{}", rows.len(), slowest.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(table: &str) -> Vec<&str> {
        table.lines().map(str::trim).collect()
    }

    #[test]
    fn tests_are_sorted_by_their_time() {
        let output = "test a ... ok <0.520s>\ntest b::c ... FAILED <12.000s>\ntest d ... ok\ntest result: ok. 1 passed";
        assert_eq!(rows(&slowest_tests(output)), ["12.5 s  all 2 tests; the slowest:", "12.0 s  b::c", "0.5 s  a"]);
        assert_eq!(slowest_tests("test d ... ok"), "");
    }

    #[test]
    fn a_crate_that_was_not_compiled_is_not_listed() {
        let unit = |name, target, seconds| {
            format!(
                "\n  {{\n    \"name\": \"{name}\",\n    \"target\": \"{target}\",\n    \"duration\": {seconds},\n  }}"
            )
        };
        let units = [unit("a", "", 1.5), unit("b", r#" test \"c\""#, 3.0), unit("fresh", "", 0.0)].join(",");
        let table = slowest_crates(&format!("const UNIT_DATA = [{units}\n];"));
        assert_eq!(rows(&table), ["4.5 s  all 2 crates; the slowest:", "3.0 s  b test c", "1.5 s  a"]);
    }
}
