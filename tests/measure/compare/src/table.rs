//! The results as a Markdown table.

use crate::results::{Comparison, base_name, number, ratio};

/// Returns a table with one row for each operation and store.
pub fn table(comparisons: &[Comparison]) -> String {
    let base = base_name(comparisons);
    let mut table = format!(
        "| operation | store | per second | ratio to {base} | CPU µs per operation | ratio to {base} | p99 ms | memory MB | errors |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n"
    );
    for Comparison { operation, stores } in comparisons {
        for (index, figures) in stores.iter().enumerate() {
            let is_base = index == 0;
            let ratio = |value, base| if is_base { String::new() } else { ratio(value, base) };
            let cells = [
                if is_base { operation.title().to_owned() } else { String::new() },
                figures.store.clone(),
                number(figures.per_second),
                ratio(figures.per_second, stores[0].per_second),
                number(figures.cpu_us),
                ratio(figures.cpu_us, stores[0].cpu_us),
                number(figures.p99_ms),
                number(figures.resident_mb),
                figures.errors.to_string(),
            ];
            table.extend(cells.map(|cell| if cell.is_empty() { "| ".to_owned() } else { format!("| {cell} ") }));
            table.push_str("|\n");
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::Operation;
    use crate::results::tests::sample;

    fn rows(etcd: u64, annulus: u64) -> Vec<String> {
        let stores = [("etcd", vec![sample(etcd, 0)]), ("Annulus", vec![sample(annulus, 2)])];
        table(&[Comparison::new(Operation::Put, stores)]).lines().skip(2).map(str::to_owned).collect()
    }

    #[test]
    fn each_store_has_a_row_with_its_ratios_and_errors() {
        let expected = [
            "| Put | etcd | 3,000 | | 500 | | 4.2 | 150 | 0 |",
            "| | Annulus | 12,000 | 4.0 × | 125 | 0.25 × | 4.2 | 150 | 2 |",
        ];
        assert_eq!(rows(6000, 24_000), expected);
    }

    #[test]
    fn the_header_names_the_first_store() {
        let stores = ["Annulus", "TLS"].map(|name| (name, vec![sample(10, 0)]));
        assert_eq!(table(&[Comparison::new(Operation::Put, stores)]).matches("ratio to Annulus").count(), 2);
    }

    #[test]
    fn there_is_no_ratio_to_a_store_without_operations() {
        let expected = [
            "| Put | etcd | 0.00 | | none | | none | 150 | 0 |",
            "| | Annulus | 12,000 | none | 125 | none | 4.2 | 150 | 2 |",
        ];
        assert_eq!(rows(0, 24_000), expected);
    }
}
