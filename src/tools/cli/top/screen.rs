//! The state of the live view of `purlin top`: what its keys do, and how it is drawn. It does no I/O.

use super::rows::{VIEWS, cells, name_columns, view_name};
use crate::inspect::RATE_COLUMNS;
use purlin_admin_api::load::{self, Sort, Subject, View};
use purlin_admin_api::span;
use purlin_client_core::admin::inspect::{Gathered, HotPartition, QuotaCommand};
use purlin_terminal::output::printable;
use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table, TableState};

const SORTS: [(Sort, &str); 5] = [
    (Sort::Bytes, "bytes"),
    (Sort::Records, "records"),
    (Sort::Requests, "requests"),
    (Sort::Errors, "errors"),
    (Sort::Throttling, "throttling"),
];
const WINDOWS_MS: [u64; 4] = [10_000, 60_000, 300_000, load::WINDOW_MS_MAX];

/// How many rows Page Up and Page Down move.
const PAGE_ROWS: isize = 20;
/// The blank cells between two columns.
const COLUMN_GAP: usize = 2;
/// The narrowest column of rates, so that columns stay in place while figures change.
const RATE_WIDTH_MIN: usize = 8;
/// The width of the first column, if the terminal is too narrow for its longest name.
const NAME_WIDTH_MIN: usize = 20;

const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);
const REVERSED: Style = Style::new().add_modifier(Modifier::REVERSED);
const WARNING: Style = Style::new().fg(Color::Yellow);

/// What a key asks of the caller.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Redraw,
    /// [`Screen::query`] has changed.
    Query,
    Quit,
}

pub(super) struct Screen {
    query: load::Query,
    /// The flags that chose the cluster, which a suggested command repeats.
    cluster_flags: String,
    /// The latest reply to `query`.
    gathered: Option<Gathered<load::Sample>>,
    /// Why the latest attempt failed, if it did.
    failure: Option<String>,
    hot_partitions: Vec<HotPartition>,
    /// The selection, which follows its subject when the order of the rows changes.
    table: TableState,
    /// The command that was last asked for. It stays as it is while the rates change.
    quota: Option<QuotaCommand>,
    shows_quota: bool,
}

impl Screen {
    pub(super) fn new(query: load::Query, cluster_flags: String) -> Self {
        Self {
            query,
            cluster_flags,
            gathered: None,
            failure: None,
            hot_partitions: Vec::new(),
            table: TableState::new(),
            quota: None,
            shows_quota: false,
        }
    }

    pub(super) fn query(&self) -> &load::Query {
        &self.query
    }

    pub(super) fn last_quota_command(&self) -> Option<&str> {
        self.quota.as_ref().map(|quota| quota.command.as_str())
    }

    /// Takes the result of [`Self::query`].
    pub(super) fn update(&mut self, result: Result<Gathered<load::Sample>, String>) {
        match result {
            Ok(gathered) => {
                let selected = self.selected_row().map(|row| &row.subject);
                let rows = &gathered.value.rows;
                let index = rows.iter().position(|row| Some(&row.subject) == selected);
                self.table.select(index);
                self.gathered = Some(gathered);
                self.failure = None;
            }
            Err(failure) => self.failure = Some(failure),
        }
    }

    pub(super) fn set_hot_partitions(&mut self, hot_partitions: Vec<HotPartition>) {
        self.hot_partitions = hot_partitions;
    }

    fn rows(&self) -> &[load::Row] {
        self.gathered.as_ref().map(|gathered| gathered.value.rows.as_slice()).unwrap_or_default()
    }

    fn selected_row(&self) -> Option<&load::Row> {
        self.rows().get(self.table.selected()?)
    }

    pub(super) fn press(&mut self, key: KeyEvent) -> Reaction {
        let was_showing_quota = std::mem::take(&mut self.shows_quota);
        let mut query = self.query.clone();
        let view_index = VIEWS.iter().position(|view| *view == query.view).unwrap_or(0);
        match key.code {
            KeyCode::Char('c' | 'd') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                return Reaction::Quit;
            }
            KeyCode::Char('q') => return Reaction::Quit,
            KeyCode::Esc if !was_showing_quota => return Reaction::Quit,
            KeyCode::Char('t' | '1') => query.view = View::Topics,
            KeyCode::Char('p' | '2') => query.view = View::Partitions,
            KeyCode::Char('c' | '3') => query.view = View::Clients,
            KeyCode::Char('g' | '4') => query.view = View::Groups,
            KeyCode::Tab | KeyCode::Right => query.view = VIEWS[(view_index + 1) % VIEWS.len()],
            KeyCode::BackTab | KeyCode::Left => {
                query.view = VIEWS[(view_index + VIEWS.len() - 1) % VIEWS.len()];
            }
            KeyCode::Char('s') => {
                let mut later = SORTS.iter().skip_while(|(sort, _)| *sort != query.sort).skip(1);
                query.sort = later.next().map_or(Sort::Bytes, |(sort, _)| *sort);
            }
            KeyCode::Char('w') => {
                let longer = WINDOWS_MS.into_iter().find(|window| *window > query.window_ms);
                query.window_ms = longer.unwrap_or(WINDOWS_MS[0]);
            }
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(1),
            KeyCode::Up | KeyCode::Char('k') => self.move_selection(-1),
            KeyCode::PageDown => self.move_selection(PAGE_ROWS),
            KeyCode::PageUp => self.move_selection(-PAGE_ROWS),
            KeyCode::End => self.move_selection(isize::MAX),
            KeyCode::Home => self.move_selection(isize::MIN),
            KeyCode::Enter if !was_showing_quota => self.show_quota(),
            _ => {}
        }
        if query == self.query {
            return Reaction::Redraw;
        }
        // Figures of the earlier query must not stand under the new heading.
        self.query = query;
        self.gathered = None;
        self.hot_partitions.clear();
        self.table = TableState::new();
        Reaction::Query
    }

    fn move_selection(&mut self, rows: isize) {
        let Some(last) = self.rows().len().checked_sub(1) else { return };
        let from = self.table.selected().map_or(-1, |index| index as isize);
        self.table.select(Some((from.saturating_add(rows).max(0) as usize).min(last)));
    }

    /// Without a selection, it takes the first row.
    fn show_quota(&mut self) {
        self.move_selection(0);
        if let Some(gathered) = &self.gathered
            && let Some(load::Row { subject: Subject::Client(client), rates }) = self.selected_row()
        {
            let mut quota = gathered.quota_command(client, rates);
            quota.command.push_str(&self.cluster_flags);
            self.quota = Some(quota);
            self.shows_quota = true;
        }
    }

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let area = frame.area();
        let notes = self.notes(usize::from(area.width));
        let notes_height = notes.len().min(usize::from(area.height / 2)) as u16;
        let keys_height = u16::from(area.height > 5);
        let heights = [
            Constraint::Length(1),
            Constraint::Fill(1),
            Constraint::Length(notes_height),
            Constraint::Length(keys_height),
        ];
        let [heading, table, notes_area, keys] = Layout::vertical(heights).areas(area);
        frame.render_widget(self.heading(usize::from(area.width)), heading);
        self.draw_table(frame, table);
        frame.render_widget(Paragraph::new(notes), notes_area);
        let quota_key = if self.query.view == View::Clients { "  Enter quota" } else { "" };
        let help = format!("q quit  t p c g view  s sort  w window  ↑↓ select{quota_key}");
        frame.render_widget(Line::styled(help, Style::new().add_modifier(Modifier::DIM)), keys);
    }

    /// The views and the query. A narrow terminal names only the current view.
    fn heading(&self, width: usize) -> Line<'static> {
        let load::Query { view: current, sort, window_ms, topic, .. } = &self.query;
        let sort = SORTS.iter().find(|(known, _)| known == sort).map_or("", |(_, name)| *name);
        let mut details = format!("  by {sort}, last {}", span::rounded(*window_ms as i64));
        if let (Some(topic), View::Topics | View::Partitions) = (topic, current) {
            details.push_str(&format!(", topic {}", printable(topic)));
        }
        let line = |views: &[View]| {
            let tab = |view: &View| {
                let style = if view == current { REVERSED } else { Style::new() };
                Span::styled(format!(" {} ", view_name(*view)), style)
            };
            Line::from_iter(views.iter().map(tab).chain([Span::raw(details.clone())]))
        };
        Some(line(&VIEWS)).filter(|all| all.width() <= width).unwrap_or_else(|| line(&[*current]))
    }

    /// The lines below the table, the most important first.
    fn notes(&self, width: usize) -> Vec<Line<'static>> {
        let mut notes = Vec::new();
        if let Some(quota) = self.quota.as_ref().filter(|_| self.shows_quota) {
            notes.push((format!("To limit {}:", quota.applies_to), Style::new()));
            notes.push((quota.command.clone(), BOLD));
        }
        notes.extend(self.failure.iter().map(|why| (format!("out of date: {why}"), WARNING)));
        if let Some(gathered) = &self.gathered {
            notes.extend(gathered.incomplete().map(|why| (format!("incomplete: {why}"), WARNING)));
            notes.extend(self.hot_partitions.iter().map(|hot| (hot.to_string(), BOLD)));
        }
        let mut lines = Vec::new();
        for (text, style) in notes {
            let parts = wrapped(&printable(&text), width);
            lines.extend(parts.into_iter().map(|part| Line::styled(part, style)));
        }
        lines
    }

    fn draw_table(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let view = self.query.view;
        let rows = self.gathered.as_ref().map(|gathered| cells(view, &gathered.value));
        let Some(rows) = rows.filter(|rows| !rows.is_empty()) else {
            let text = if self.gathered.is_some() { "no traffic" } else { "waiting for the nodes" };
            frame.render_widget(Line::raw(text), area);
            return;
        };
        let columns = Column::fitting(&self.query, &rows, usize::from(area.width));
        let header = Row::new(columns.iter().map(|column| {
            let style =
                if column.is_sorted { BOLD.add_modifier(Modifier::UNDERLINED) } else { BOLD };
            column.aligned(column.heading).style(style)
        }));
        let body = rows
            .iter()
            .map(|row| Row::new(columns.iter().map(|column| column.aligned(column.cell_of(row)))));
        let widths = columns.iter().map(|column| Constraint::Length(column.width as u16));
        let table = Table::new(body, widths)
            .header(header)
            .column_spacing(COLUMN_GAP as u16)
            .row_highlight_style(REVERSED);
        frame.render_stateful_widget(table, area, &mut self.table);
    }
}

/// Splits `text` into lines of at most `width` characters, after a space if there is one.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let width = width.max(1);
    let characters = Vec::from_iter(text.chars());
    let mut rest = characters.as_slice();
    let mut lines = Vec::new();
    while rest.len() > width {
        let space = rest[..width].iter().rposition(|character| *character == ' ');
        let (line, later) = rest.split_at(space.map_or(width, |index| index + 1));
        lines.push(String::from_iter(line));
        rest = later;
    }
    lines.push(String::from_iter(rest));
    lines
}

/// A column of the table.
struct Column {
    /// The position of its cell in each row.
    index: usize,
    heading: &'static str,
    width: usize,
    is_rate: bool,
    is_sorted: bool,
}

impl Column {
    /// The columns that fit into `width`. The first name and the sorted rates always stay.
    fn fitting(query: &load::Query, rows: &[Vec<String>], width: usize) -> Vec<Self> {
        let names = name_columns(query.view).iter().map(|heading| (*heading, None));
        let rates = RATE_COLUMNS.into_iter().map(|(heading, sort)| (heading, Some(sort)));
        let mut columns = Vec::new();
        for (index, (heading, sort)) in names.chain(rates).enumerate() {
            let is_rate = sort.is_some();
            let width = heading.len().max(if is_rate { RATE_WIDTH_MIN } else { 0 });
            let is_sorted = sort == Some(query.sort);
            let mut column = Self { index, heading, width, is_rate, is_sorted };
            let widths = rows.iter().map(|row| Span::raw(column.cell_of(row)).width());
            column.width = widths.fold(width, usize::max);
            columns.push(column);
        }
        let beside_name = |columns: &[Self]| -> usize {
            columns.iter().skip(1).map(|column| column.width + COLUMN_GAP).sum()
        };
        let name_width = columns.first().map_or(0, |name| name.width.min(NAME_WIDTH_MIN));
        while name_width + beside_name(&columns) > width
            && let Some(last) = columns.iter().rposition(|column| !column.is_sorted)
            && last > 0
        {
            columns.remove(last);
        }
        let remaining = width.saturating_sub(beside_name(&columns));
        if let Some(name) = columns.first_mut() {
            name.width = name.width.min(remaining.max(name.heading.len()));
        }
        columns
    }

    fn cell_of<'a>(&self, row: &'a [String]) -> &'a str {
        row.get(self.index).map_or("", String::as_str)
    }

    fn aligned<'a>(&self, text: &'a str) -> Line<'a> {
        if self.is_rate { Line::raw(text).right_aligned() } else { Line::raw(text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::NodeId;
    use purlin_client_core::admin::inspect::MissingNode;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn clients(ids: &[&str]) -> Gathered<load::Sample> {
        let row = |id: &&str| load::Row {
            subject: Subject::Client(load::ClientKey {
                client_id: Some((*id).to_owned()),
                user: "ann".to_owned(),
                host: "10.0.0.1".to_owned(),
            }),
            rates: load::Rates { bytes_in: 2e6, errors: 77.0, ..Default::default() },
        };
        let value = load::Sample { rows: ids.iter().map(row).collect(), ..Default::default() };
        Gathered {
            value,
            responded: vec![NodeId(1)],
            missing: Vec::new(),
            paces: Default::default(),
        }
    }

    fn screen(ids: &[&str]) -> Screen {
        let view = View::Clients;
        let query =
            load::Query { view, sort: Sort::Bytes, window_ms: 10_000, topic: None, limit: 9 };
        let mut screen = Screen::new(query, " -b h:1".to_owned());
        screen.update(Ok(clients(ids)));
        screen
    }

    fn drawn(screen: &mut Screen, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a terminal");
        terminal.draw(|frame| screen.draw(frame)).expect("a frame");
        terminal.backend().buffer().content().iter().map(|cell| cell.symbol()).collect()
    }

    #[test]
    fn keys_change_the_query_and_drop_the_old_figures() {
        let mut screen = screen(&["old"]);
        assert_eq!(screen.press(KeyCode::Char('c').into()), Reaction::Redraw);
        for key in [KeyCode::Tab, KeyCode::Char('s'), KeyCode::Char('w')] {
            assert_eq!(screen.press(key.into()), Reaction::Query);
        }
        let text = drawn(&mut screen, 80, 10);
        assert!(text.contains("by records, last 60 s") && !text.contains("old"), "{text}");
        assert_eq!(screen.query().view, View::Groups);
        let interrupt = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(screen.press(interrupt), Reaction::Quit);
    }

    #[test]
    fn the_quota_is_for_the_selected_client_after_the_rows_have_moved() {
        let mut screen = screen(&["a", "b", "c"]);
        screen.press(KeyCode::Down.into());
        screen.press(KeyCode::Down.into());
        screen.update(Ok(clients(&["c", "a", "b"])));
        screen.press(KeyCode::Enter.into());
        let command = "purlin quota set --user ann --client-id b producer_byte_rate=1M -b h:1";
        assert!(drawn(&mut screen, 120, 12).contains(command));
        assert_eq!(screen.press(KeyCode::Esc.into()), Reaction::Redraw);
        assert!(!drawn(&mut screen, 120, 12).contains(command));
        assert_eq!(screen.last_quota_command(), Some(command));
    }

    #[test]
    fn an_id_stays_text_at_every_size() {
        let mut screen = screen(&["\u{1b}[2J\n<b>\u{202e}", &"界".repeat(400)]);
        screen.press(KeyCode::Enter.into());
        for width in [0, 1, 2, 7, 20, 40, 80, 300] {
            for height in [0, 1, 2, 3, 6, 24] {
                assert!(!drawn(&mut screen, width, height).contains(['\u{1b}', '\n', '\u{202e}']));
            }
        }
        assert!(drawn(&mut screen, 200, 24).contains(r"\u{1b}[2J\n<b>\u{202e}"));
    }

    #[test]
    fn a_note_is_broken_between_words() {
        assert_eq!(wrapped("in 98 % of its latest", 13), ["in 98 % of ", "its latest"]);
        assert_eq!(wrapped("tenant-7", 5), ["tenan", "t-7"]);
    }

    #[test]
    fn a_narrow_terminal_keeps_the_sorted_column() {
        let mut screen = screen(&["a"]);
        screen.query.sort = Sort::Errors;
        let text = drawn(&mut screen, 30, 6);
        assert!(
            text.contains("ERRORS/S") && text.contains("77") && !text.contains("IN/S"),
            "{text}"
        );
    }

    #[test]
    fn missing_nodes_and_old_figures_are_marked() {
        let mut screen = screen(&[]);
        let missing = vec![MissingNode { node: NodeId(3), reason: "is down".to_owned() }];
        screen.update(Ok(Gathered { missing, ..clients(&["a"]) }));
        assert!(drawn(&mut screen, 80, 10).contains("incomplete: node 3 is down"));
        screen.update(Err("no broker".to_owned()));
        assert!(drawn(&mut screen, 80, 10).contains("out of date: no broker"));
        screen.update(Ok(clients(&["a"])));
        let text = drawn(&mut screen, 80, 10);
        assert!(!text.contains("out of date") && !text.contains("incomplete"), "{text}");
    }
}
