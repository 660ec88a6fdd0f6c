//! Shows samples on the whole terminal.

use std::{io, pin::pin};

use futures_util::{StreamExt, stream};
use ratatui::{
    DefaultTerminal, Frame,
    crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers},
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::{Line, Span},
    widgets::Paragraph,
};
use tokio::sync::mpsc;

use super::{
    Sections,
    sampler::{Sample, Sampler},
};
use crate::output::{Text, Tone};

/// The maximum number of lines with problems.
const PROBLEM_LINES_MAX: usize = 5;

/// The number of rows that Page Up and Page Down scroll.
const PAGE_ROWS: usize = 10;

/// Shows samples until the user ends the command, and restores the terminal.
pub(super) async fn show(
    sampler: Sampler,
    first: Sample,
    to_sections: fn(&Sample) -> Sections,
) -> io::Result<()> {
    let mut terminal = ratatui::try_init()?;
    let result = update(&mut terminal, sampler, first, to_sections).await;

    drop(terminal);
    result.and(ratatui::try_restore())
}

async fn update(
    terminal: &mut DefaultTerminal,
    sampler: Sampler,
    first: Sample,
    to_sections: fn(&Sample) -> Sections,
) -> io::Result<()> {
    let mut samples =
        pin!(stream::unfold(sampler, |mut sampler| async { Some((sampler.next().await, sampler)) }));
    let mut terminated = pin!(terminated());
    let mut events = read_events();

    let mut sections = to_sections(&first);
    let mut first_row = 0_usize;
    loop {
        terminal.draw(|frame| draw(frame, &sections, &mut first_row))?;

        let event = tokio::select! {
            Some(sample) = samples.next() => {
                sections = to_sections(&sample);
                continue;
            }
            Some(event) = events.recv() => event?,
            result = &mut terminated => return result,
        };

        // Other events, such as a new size, only need a redraw.
        let Event::Key(key) = event else { continue };
        match key.code {
            _ if key.kind == KeyEventKind::Release => {}
            KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
            KeyCode::Up => first_row = first_row.saturating_sub(1),
            KeyCode::Down => first_row += 1,
            KeyCode::PageUp => first_row = first_row.saturating_sub(PAGE_ROWS),
            KeyCode::PageDown => first_row += PAGE_ROWS,
            _ => {}
        }
    }
}

/// Waits for SIGTERM, whose default action would leave the terminal in raw mode.
async fn terminated() -> io::Result<()> {
    #[cfg(unix)]
    tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?.recv().await;
    #[cfg(not(unix))]
    std::future::pending::<()>().await;
    Ok(())
}

fn read_events() -> mpsc::Receiver<io::Result<Event>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || while sender.blocking_send(event::read()).is_ok() {});
    receiver
}

fn draw(
    frame: &mut Frame<'_>,
    [summary, problems, tree, workers, methods]: &Sections,
    first_row: &mut usize,
) {
    let problem_lines = problems.len().clamp(1, PROBLEM_LINES_MAX);
    let free = usize::from(frame.area().height).saturating_sub(problem_lines + 5);
    let tree_lines = if tree.is_empty() { 0 } else { (tree.len() + 1).min(free / 3) };
    let free = free - tree_lines;
    // Each table gets half of the lines, and those that the other one does not need.
    let worker_lines = workers.len().min(free - methods.len().min(free / 2));

    let lines = |count: usize| Constraint::Length(count as u16);
    let layout = Layout::vertical([
        lines(2),
        lines(problem_lines + 1),
        lines(tree_lines),
        lines(worker_lines + 1),
        Constraint::Fill(1),
        lines(1),
    ]);
    let [summary_area, problem_area, tree_area, worker_area, method_area, help_area] =
        layout.areas(frame.area());

    render(frame, summary_area, summary);
    if problems.is_empty() {
        render(frame, problem_area, [&vec![Tone::Good.text("no problems")]]);
    }
    render(frame, problem_area, problems.iter().take(problem_lines));
    render(frame, tree_area, tree);

    *first_row = (*first_row).min(workers.len() - worker_lines);
    render(
        frame,
        worker_area,
        workers.iter().take(1).chain(workers.iter().skip(1 + *first_row)).take(worker_lines),
    );
    render(frame, method_area, methods);

    let mut help = "q quit".to_owned();
    if worker_lines < workers.len() {
        help += &format!("   ↑↓ scroll ({} more workers)", workers.len() - worker_lines);
    }
    if !problems.is_empty() {
        help += &format!("   problems: {}; `rpcnet why NAME` prints the fix", problems.len());
    }
    render(frame, help_area, [&vec![Tone::Faint.text(help)]]);
}

fn render<'a>(frame: &mut Frame<'_>, area: Rect, lines: impl IntoIterator<Item = &'a Vec<Text>>) {
    let lines =
        lines.into_iter().take(area.height.into()).map(|parts| Line::from_iter(parts.iter().map(span)));
    frame.render_widget(Paragraph::new(Vec::from_iter(lines)), area);
}

fn span(text: &Text) -> Span<'_> {
    let style = Style::new();
    let style = match text.tone() {
        Tone::Plain => style,
        Tone::Strong => style.bold(),
        Tone::Faint => style.dim(),
        Tone::Good => style.green(),
        Tone::Warning => style.yellow(),
        Tone::Bad => style.red(),
    };
    Span::styled(text.as_str(), style)
}
