//! Plain text tables and quantities for people.

use std::time::Duration;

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

/// A row of escaped cells.
pub fn row<const N: usize>(cells: [&dyn std::fmt::Display; N]) -> Vec<String> {
    cells.iter().map(|cell| stdx::escape(&cell.to_string()).to_string()).collect()
}

/// `42s`, `3m 10s`, `2h 5m`, `4d`.
pub fn span(d: Duration) -> String {
    let s = d.as_secs();
    let ((major, unit), minor) = match s {
        0..60 => return format!("{s}s"),
        60..3_600 => ((s / 60, 'm'), (s % 60, 's')),
        3_600..86_400 => ((s / 3_600, 'h'), (s % 3_600 / 60, 'm')),
        _ => ((s / 86_400, 'd'), (s % 86_400 / 3_600, 'h')),
    };
    match minor {
        (0, _) => format!("{major}{unit}"),
        (minor, minor_unit) => format!("{major}{unit} {minor}{minor_unit}"),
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

    #[test]
    fn spans_have_at_most_two_units() {
        let shown: Vec<_> = [0, 59, 60, 61, 3_700, 86_400, 90_000].map(|s| span(Duration::from_secs(s))).into();
        assert_eq!(shown, ["0s", "59s", "1m", "1m 1s", "1h 1m", "1d", "1d 1h"]);
    }
}
