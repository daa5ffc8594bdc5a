//! What is shown, and what keys do to it.

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::widgets::TableState;

use super::action::{Action, RowSubject};
use super::list::{List, Row};
use super::poll::{PollerRequest, PollerResponse};
use super::views::{Page, VIEWS, ViewQuery};

/// How many rows PageUp and PageDown move.
const PAGE_ROWS: isize = 10;

const HELP: &str = "\
← → tab      another view          ↑ ↓ j k    another row
enter        the pool's targets    esc        back
s  S         sort; reverse         /          filter
q            quit

Each of these shows what it would do, and asks first:
d  e  D      drain, enable, disable the target
w            change its weight
a  x         add a target; remove it
c            close the connection, or all of the target
m            move the agent to another node
r            reload the configuration file";

#[derive(Debug)]
pub(super) struct UiState {
    pub(super) query: ViewQuery,
    pub(super) page: Page,
    pub(super) table: TableState,
    pub(super) mode: InputMode,
    /// Why the page is out of date.
    pub(super) fault: Option<String>,
    /// The result of the last key.
    pub(super) message: Option<String>,
    pub(super) has_quit: bool,
}

/// Where keys go.
#[derive(Debug)]
pub(super) enum InputMode {
    List,
    Filter,
    /// The action of this key needs a text. Its subject stays the same, whatever happens to the
    /// list.
    Prompt {
        subject: RowSubject,
        key: char,
        typed: String,
    },
    Confirm(Action),
    Notice {
        title: &'static str,
        text: String,
    },
}

impl UiState {
    pub(super) fn new(page: Page) -> Self {
        let query = page.query.clone();
        let table = TableState::new().with_selected(0);
        Self {
            query,
            page,
            table,
            mode: InputMode::List,
            fault: None,
            message: None,
            has_quit: false,
        }
    }

    pub(super) fn selected(&self) -> Option<&Row> {
        self.page.list.rows.get(self.table.selected()?)
    }

    pub(super) fn handle_response(&mut self, response: PollerResponse) {
        match response {
            PollerResponse::Page(Ok(page)) if page.query == self.query => {
                let same = |old: &Row| page.list.rows.iter().position(|row| row.key == old.key);
                let index =
                    self.selected().filter(|_| self.page.query == page.query).and_then(same);
                self.table.select(index.or(Some(0)));
                (self.page, self.fault) = (*page, None);
            }
            PollerResponse::Page(Err(error)) => self.fault = Some(error.to_string()),
            // If the user has moved on, a `y` meant for something else must not confirm this
            // action.
            PollerResponse::Planned(action) if matches!(self.mode, InputMode::List) => {
                self.mode = InputMode::Confirm(action);
            }
            PollerResponse::Planned(action) => {
                self.message = Some(format!("cancelled: {}", action.command));
            }
            PollerResponse::Page(Ok(_)) => {}
            PollerResponse::Done(command) => self.message = Some(format!("done: {command}")),
            PollerResponse::Failed(error) => {
                self.mode = InputMode::Notice { title: "Failed", text: error.to_string() }
            }
        }
    }

    pub(super) fn handle_key(&mut self, key: KeyEvent) -> Option<PollerRequest> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            self.has_quit = key.code == KeyCode::Char('c');
            return None;
        }
        let before = self.query.clone();
        self.message = None;
        match (std::mem::replace(&mut self.mode, InputMode::List), key.code) {
            (InputMode::Confirm(action), KeyCode::Char('y')) => {
                return Some(PollerRequest::Execute(action));
            }
            (InputMode::Confirm(_), _) | (InputMode::Prompt { .. }, KeyCode::Esc) => {
                self.message = Some("cancelled".to_owned());
            }
            (InputMode::Notice { .. }, _) | (InputMode::Filter, KeyCode::Enter) => {}
            (InputMode::Filter, KeyCode::Esc) => self.query.filter.clear(),
            (InputMode::Filter, code) => {
                edit(&mut self.query.filter, code);
                self.mode = InputMode::Filter;
            }
            (InputMode::Prompt { subject, key, typed }, KeyCode::Enter) => {
                match subject.action(key, typed.trim()) {
                    Some(action) => self.mode = InputMode::Confirm(action),
                    None => {
                        self.message = subject
                            .prompt(key)
                            .map(|what| format!("{typed:?} is not a valid {what}"));
                    }
                }
            }
            (InputMode::Prompt { subject, key, mut typed }, code) => {
                edit(&mut typed, code);
                self.mode = InputMode::Prompt { subject, key, typed };
            }
            (InputMode::List, KeyCode::Char('r')) => return Some(PollerRequest::PlanReload),
            (InputMode::List, code) => self.browse(code),
        }
        (self.query != before).then(|| PollerRequest::Show(self.query.clone()))
    }

    fn browse(&mut self, code: KeyCode) {
        let of_pool = self.query.pool.clone().map(RowSubject::Pool);
        let subject =
            self.selected().map(|row| row.subject.clone()).or(of_pool).unwrap_or_default();
        let view = self.query.view;
        match (code, subject) {
            (KeyCode::Char('q'), _) => self.has_quit = true,
            (KeyCode::Char('?'), _) => {
                self.mode = InputMode::Notice { title: "Keys", text: HELP.to_owned() }
            }
            (KeyCode::Right | KeyCode::Tab, _) => self.open(view + 1, None),
            (KeyCode::Left | KeyCode::BackTab, _) => self.open(view + VIEWS.len() - 1, None),
            (KeyCode::Enter, RowSubject::Pool(pool)) if self.query.pool.is_none() => {
                self.open(view, Some(pool));
            }
            (KeyCode::Esc, _) if !self.query.filter.is_empty() => self.query.filter.clear(),
            (KeyCode::Esc, _) if self.query.pool.is_some() => self.open(view, None),
            (KeyCode::Down | KeyCode::Char('j'), _) => self.step(1),
            (KeyCode::Up | KeyCode::Char('k'), _) => self.step(-1),
            (KeyCode::PageDown, _) => self.step(PAGE_ROWS),
            (KeyCode::PageUp, _) => self.step(-PAGE_ROWS),
            (KeyCode::End, _) => self.step(isize::MAX),
            (KeyCode::Home, _) => self.step(isize::MIN),
            (KeyCode::Char('/'), _) => self.mode = InputMode::Filter,
            (KeyCode::Char('s'), _) => {
                let next = self.query.column.map_or(0, |column| column + 1);
                self.query.column = (next < self.page.list.headings.len()).then_some(next);
            }
            (KeyCode::Char('S'), _) => self.query.is_reversed ^= true,
            (KeyCode::Char(key), subject) if subject.prompt(key).is_some() => {
                self.mode = InputMode::Prompt { subject, key, typed: String::new() };
            }
            (KeyCode::Char(key), subject) => {
                self.mode = subject.action(key, "").map_or(InputMode::List, InputMode::Confirm);
            }
            _ => {}
        }
    }

    fn open(&mut self, view: usize, pool: Option<String>) {
        self.query = ViewQuery { view: view % VIEWS.len(), pool, ..ViewQuery::default() };
        self.page.list = List::default();
    }

    fn step(&mut self, rows: isize) {
        let next = self.table.selected().unwrap_or(0).saturating_add_signed(rows);
        self.table.select(Some(next.min(self.page.list.rows.len().saturating_sub(1))));
    }
}

fn edit(text: &mut String, code: KeyCode) {
    match code {
        KeyCode::Char(letter) => text.push(letter),
        KeyCode::Backspace => _ = text.pop(),
        _ => {}
    }
}
