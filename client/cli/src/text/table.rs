//! Tables. Piped output has one row per line and two spaces between columns, whatever its width,
//! because scripts read it. On a terminal, the header is underlined, numbers are aligned on the
//! right, and long cells wrap within their column.

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use console::Term;
use raft_kv_text::escape;

/// Where a table is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    Piped,
    Terminal { width: u16 },
}

impl Layout {
    fn of_stdout() -> Self {
        let stdout = Term::stdout();
        match stdout.is_term() {
            true => Self::Terminal { width: stdout.size().1 },
            false => Self::Piped,
        }
    }

    /// A table whose first row is the header.
    pub fn table(self, rows: &[impl AsRef<[String]>]) -> String {
        let Some((header, rows)) = rows.split_first() else { return String::new() };
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_header(header.as_ref())
            .add_rows(rows.iter().map(cells));
        if self != Self::Piped {
            table.style_mut().header_separator.fill = Some('─');
            for (place, column) in table.column_iter_mut().enumerate() {
                if is_numeric(rows.iter().map(|row| row.as_ref()[place].as_str())) {
                    column.set_cell_alignment(CellAlignment::Right);
                }
            }
        }
        self.render(table)
    }

    fn render(self, mut table: Table) -> String {
        let style = table.style_mut();
        (style.header_lines.junction, style.content_lines.junction) = (Some(' '), Some(' '));
        for column in table.column_iter_mut() {
            column.set_padding((0, 1));
        }
        if let Self::Terminal { width } = self {
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
        }
        table.trim_fmt() + "\n"
    }
}

/// A table for stdout whose first row is the header.
pub fn table(rows: &[impl AsRef<[String]>]) -> String {
    Layout::of_stdout().table(rows)
}

/// Names and values for stdout, one pair per row.
pub fn fields(rows: &[[String; 2]]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows.iter().map(cells));
    Layout::of_stdout().render(table)
}

/// The cells of a row, each on one line.
fn cells(row: &impl AsRef<[String]>) -> Vec<String> {
    row.as_ref().iter().map(|cell| escape(cell).into_owned()).collect()
}

/// Whether a column holds numbers, with or without a unit, and otherwise only dashes.
fn is_numeric<'a>(column: impl Iterator<Item = &'a str>) -> bool {
    let mut cells = column.filter(|cell| *cell != "-").peekable();
    cells.peek().is_some()
        && cells.all(|cell| cell.split(' ').next().is_some_and(|word| word.parse::<f64>().is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> [[String; 3]; 3] {
        [
            ["NAME", "SIZE", "MESSAGE"],
            ["a", "5 B", "the new replica is catching up with its leader"],
            ["b", "1.5 KiB", ""],
        ]
        .map(|row| row.map(str::to_owned))
    }

    #[test]
    fn a_piped_table_has_one_line_per_row() {
        let expected = "\
NAME  SIZE     MESSAGE
a     5 B      the new replica is catching up with its leader
b     1.5 KiB
";
        assert_eq!(Layout::Piped.table(&rows()), expected);
    }

    #[test]
    fn a_table_on_a_terminal_fits_its_width() {
        let text = Layout::Terminal { width: 40 }.table(&rows());
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.iter().all(|line| line.chars().count() <= 40), "{text}");
        assert!(lines[1].starts_with("────"), "{text}");
        assert!(lines[2].starts_with("a         5 B  the new"), "{text}");
        assert!(text.contains("leader"), "{text}");
    }
}
