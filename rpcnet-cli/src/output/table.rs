//! Tables with aligned columns.

use unicode_width::UnicodeWidthStr;

use super::{Text, Tone, line, plain};

/// The width from which a cell no longer widens its column. One long label must not push all rows off the screen.
const ALIGNED_WIDTH_MAX: usize = 60;

/// A table whose first row has the titles. A title that starts with `>` aligns its column to the right.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    is_right_aligned: Vec<bool>,
    rows: Vec<Vec<Text>>,
}

impl Table {
    pub(crate) fn new(titles: &[&str]) -> Self {
        let head = titles.iter().map(|title| Tone::Faint.text(title.trim_start_matches('>'))).collect();
        Self {
            is_right_aligned: titles.iter().map(|title| title.starts_with('>')).collect(),
            rows: vec![head],
        }
    }

    pub(crate) fn add(&mut self, row: impl IntoIterator<Item = Text>) {
        self.rows.push(row.into_iter().collect());
    }

    /// Returns the rows with the spaces between their cells.
    pub(crate) fn lines(&self) -> Vec<Vec<Text>> {
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.text.width()).filter(|width| *width <= ALIGNED_WIDTH_MAX).max().unwrap_or(0)
        };
        let widths = Vec::from_iter((0..self.is_right_aligned.len()).map(width));

        self.rows.iter().map(|row| self.align(row, &widths)).collect()
    }

    pub(crate) fn print(&self, indent: &str) {
        for parts in self.lines() {
            line([plain(indent)].into_iter().chain(parts));
        }
    }

    fn align(&self, row: &[Text], widths: &[usize]) -> Vec<Text> {
        let mut parts = Vec::new();
        let mut spaces = 0;

        for ((cell, width), is_right_aligned) in row.iter().zip(widths).zip(&self.is_right_aligned) {
            let padding = width.saturating_sub(cell.text.width());
            let (before, after) = if *is_right_aligned { (padding, 0) } else { (0, padding) };

            spaces += before;
            if !cell.text.is_empty() {
                parts.extend([plain(" ".repeat(spaces)), cell.clone()]);
                spaces = 0;
            }
            spaces += after + 2;
        }
        parts
    }
}
