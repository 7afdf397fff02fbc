//! Reads CSV files as spreadsheets save them.

use csv::{ReaderBuilder, StringRecord, Trim};

/// Returns the names of the columns in lower case, and the rows that are not empty. The separator is a
/// comma, a semicolon or a tab.
///
/// # Errors
/// A row has another number of cells than the first line, as after `12,000` without quotes.
pub(super) fn read(text: &str) -> csv::Result<(StringRecord, Vec<StringRecord>)> {
    let first = text.split(['\r', '\n']).next().unwrap_or_default();
    let count = |separator: &u8| first.matches(char::from(*separator)).count();
    let separator = [b'\t', b';', b','].into_iter().max_by_key(count);
    let mut reader = ReaderBuilder::new()
        .delimiter(separator.unwrap_or(b','))
        .trim(Trim::All)
        .from_reader(text.trim_end_matches([' ', '\r', '\n']).as_bytes());
    let names = reader.headers()?.iter().map(str::to_lowercase).collect();
    let mut rows = reader.records().collect::<csv::Result<Vec<_>>>()?;
    rows.retain(|row| row.iter().any(|cell| !cell.is_empty()));
    Ok((names, rows))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_notation_gives_the_same_cells_or_an_error() {
        for text in ["a,b\n1,2", "A;B\r\n1; 2\r\n;\r\n \r\n", "a\tb\r1\t\"2\"\r"] {
            let (names, rows) = super::read(text).unwrap();
            assert!(
                names == vec!["a", "b"] && rows == [vec!["1", "2"]],
                "{text:?}"
            );
        }
        for text in ["a,b\n12,000,2", "a,b\n1"] {
            assert!(super::read(text).is_err(), "{text:?}");
        }
    }
}
