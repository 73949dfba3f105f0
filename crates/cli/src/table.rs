//! Output with columns: tabs between them for programs, aligned for people.

use crate::clean;

/// Joins the fields of a record with tabs. An empty field becomes `-`, and no field can contain a tab or a line end.
pub fn record<T: AsRef<str>>(fields: impl IntoIterator<Item = T>) -> String {
    let field = |field: T| match field.as_ref() {
        "" => "-".to_owned(),
        field => clean(field).into_owned(),
    };
    fields.into_iter().map(field).collect::<Vec<_>>().join("\t")
}

/// Formats rows as aligned columns. `text_columns` lists the indexes of those that are aligned to the left. The
/// other columns contain numbers and are aligned to the right.
#[must_use]
pub fn aligned(rows: &[Vec<String>], text_columns: &[usize]) -> String {
    let cells: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| clean(cell).into_owned()).collect()).collect();
    let columns = cells.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| cells.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in &cells {
        let mut line = String::new();
        for (at, (cell, width)) in row.iter().zip(&widths).enumerate() {
            let gap = if at == 0 { "" } else { "  " };
            line.push_str(&if text_columns.contains(&at) {
                format!("{gap}{cell:<width$}")
            } else {
                format!("{gap}{cell:>width$}")
            });
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_one_line_with_as_many_fields_as_it_was_given() {
        assert_eq!(record(["xen1", "", "no\troute\n", "\u{202e}gro"]), "xen1\t-\tno\\troute\\n\t\\u{202e}gro");
    }

    #[test]
    fn words_are_aligned_to_the_left_and_numbers_to_the_right() {
        let row = |name: &str, number: &str, note: &str| [name, number, note].map(str::to_owned).to_vec();
        let rows = [row("NAME", "READS", "NOTE"), row("größer", "7", ""), row("a", "12", "x\x1b")];
        assert_eq!(aligned(&rows, &[0, 2]), "NAME    READS  NOTE\ngrößer      7\na          12  x\\u{1b}\n");
    }
}
