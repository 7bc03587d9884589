//! Runs the live view of `purlin top`: it owns the terminal, the keys and the queries, and leaves
//! what they mean to [`Screen`].
//!
//! Queries run beside the keys, so a node that hangs delays only the figures.

use super::screen::{Reaction, Screen};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, pending};
use purlin_admin_api::load::{self, View};
use purlin_base::env::spawn;
use purlin_client_core::admin::inspect::{Gathered, HotPartition};
use purlin_client_core::{Admin, Error};
use purlin_terminal::connect::Connect;
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::progress::note;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use std::io;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The time between two searches for hot keys, each of which reads records.
const HOT_KEY_INTERVAL: Duration = Duration::from_secs(10);
/// The most keys that wait to be handled.
const KEYS_MAX: usize = 64;

/// Restores the terminal when it is dropped.
struct Restore;

impl Drop for Restore {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = ratatui::try_restore();
    }
}

pub(super) async fn run(
    admin: &Admin,
    query: load::Query,
    interval: Duration,
    connect: &Connect,
) -> Result<(), Failure> {
    // A cluster that cannot be inspected at all is an ordinary error, with the terminal untouched.
    let first = admin.inspect().load(&query).await?;
    let mut screen = Screen::new(query, connect.typed_flags());
    let mut interrupts = Interrupts::listen()?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut quit = signal(SignalKind::quit())?;
    let restore = Restore;
    let mut terminal = ratatui::try_init()?;
    let result = tokio::select! {
        result = show(admin, &mut screen, &mut terminal, first, interval) => result,
        () = interrupts.wait(1) => Ok(()),
        _ = hangup.recv() => Ok(()),
        _ = quit.recv() => Ok(()),
    };
    drop(terminal);
    drop(restore);
    // The screen breaks a long command into lines, which makes it hard to copy.
    if let Some(command) = screen.last_quota_command() {
        note(command);
    }
    result
}

/// Draws the screen after every key and every reply, until the user quits.
async fn show(
    admin: &Admin,
    screen: &mut Screen,
    terminal: &mut DefaultTerminal,
    first: Gathered<load::Sample>,
    interval: Duration,
) -> Result<(), Failure> {
    let mut events = read_events()?;
    let mut loading: LocalBoxFuture<'_, Result<_, Error>> = async { Ok(first) }.boxed_local();
    let mut searching: LocalBoxFuture<'_, Vec<HotPartition>> = pending().boxed_local();
    let mut next_search = Instant::now();
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        tokio::select! {
            event = events.recv() => {
                // Any other event, such as a resize, only needs the next drawing.
                let Event::Key(key) = event.ok_or(Failure::ClosedPipe)?? else { continue };
                match screen.press(key) {
                    Reaction::Quit => return Ok(()),
                    Reaction::Redraw => {}
                    Reaction::Query => {
                        loading = load(admin, screen.query().clone(), Duration::ZERO);
                        searching = pending().boxed_local();
                        next_search = Instant::now();
                    }
                }
            }
            result = &mut loading => {
                let query = screen.query().clone();
                if let Ok(gathered) = &result
                    && query.view == View::Partitions
                    && Instant::now() >= next_search
                {
                    searching = search(admin, query.clone(), gathered.clone());
                    next_search = Instant::now() + HOT_KEY_INTERVAL;
                }
                screen.update(result.map_err(|error| error.to_string()));
                loading = load(admin, query, interval);
            }
            hot_partitions = &mut searching => {
                screen.set_hot_partitions(hot_partitions);
                searching = pending().boxed_local();
            }
        }
    }
}

fn load(
    admin: &Admin,
    query: load::Query,
    delay: Duration,
) -> LocalBoxFuture<'_, Result<Gathered<load::Sample>, Error>> {
    Box::pin(async move {
        tokio::time::sleep(delay).await;
        admin.inspect().load(&query).await
    })
}

fn search(
    admin: &Admin,
    query: load::Query,
    gathered: Gathered<load::Sample>,
) -> LocalBoxFuture<'_, Vec<HotPartition>> {
    Box::pin(async move { admin.inspect().hot_partitions(&query, &gathered, &|_| true).await })
}

/// Reads the terminal on a thread of its own, which ends with the process.
fn read_events() -> io::Result<mpsc::Receiver<io::Result<Event>>> {
    let (sender, receiver) = mpsc::channel(KEYS_MAX);
    spawn::thread("keys", move || while sender.blocking_send(event::read()).is_ok() {})?;
    Ok(receiver)
}
