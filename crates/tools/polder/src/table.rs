//! Plain text tables and their cells.

/// Aligns rows in columns two spaces apart; the first row is the header. Lines have no trailing spaces.
pub fn align(rows: &[Vec<String>]) -> Vec<String> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |c: usize| rows.iter().filter_map(|r| r.get(c)).map(|cell| cell.chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    rows.iter()
        .map(|row| {
            let cells: Vec<_> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            cells.join("  ").trim_end().to_owned()
        })
        .collect()
}

/// The aligned rows as text, with a final newline.
pub fn table(rows: &[Vec<String>]) -> String {
    align(rows).join("\n") + "\n"
}

/// The table, or a sentence if it has only its header.
pub fn table_or(rows: &[Vec<String>], sentence: &str) -> String {
    if rows.len() > 1 { table(rows) } else { format!("{sentence}\n") }
}

/// `1 node` or `2 nodes`.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// A cell's text, or `-` if it is empty.
pub fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// A row of escaped cells.
pub fn row<const N: usize>(cells: [&dyn std::fmt::Display; N]) -> Vec<String> {
    cells.iter().map(|cell| stdx::escape(&cell.to_string()).to_string()).collect()
}

/// Adds a column to a heading and its rows, unless all its cells are empty.
pub fn add_column(rows: &mut [Vec<String>], heading: &str, cells: impl Iterator<Item = String>) {
    let cells = Vec::from_iter(cells);
    if cells.iter().any(|cell| !cell.is_empty()) {
        let column = [heading].into_iter().chain(cells.iter().map(|cell| or_dash(cell)));
        rows.iter_mut().zip(column).for_each(|(cells, cell)| cells.extend(row([&cell])));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [row([&"node", &"state"]), row([&"n1", &"ready"]), row([&"n10", &"…"])];
        assert_eq!(align(&rows), ["node  state", "n1    ready", "n10   …"]);
    }
}
