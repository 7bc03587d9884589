//! `purlin top`: shows which topics, partitions, clients and groups load the cluster. On a terminal
//! it is a live view, and otherwise it prints one sample.

mod live;
mod rows;
mod sample;
mod screen;

use super::inspect::{self, SortFlag};
use purlin_admin_api::load::{self, View};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::Format;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

/// The default window of the live view, which is short so that it follows changes.
const LIVE_WINDOW_MS: u64 = 10_000;
/// The default window of one sample.
const SAMPLE_WINDOW_MS: u64 = 60_000;
/// The default number of rows in the live view, which scrolls.
const LIVE_ROWS: usize = 200;
/// The default number of rows in each view of one sample.
const SAMPLE_ROWS: usize = 10;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ViewFlag {
    Topics,
    Partitions,
    Clients,
    Groups,
}

impl From<ViewFlag> for View {
    fn from(flag: ViewFlag) -> Self {
        match flag {
            ViewFlag::Topics => Self::Topics,
            ViewFlag::Partitions => Self::Partitions,
            ViewFlag::Clients => Self::Clients,
            ViewFlag::Groups => Self::Groups,
        }
    }
}

/// Flags of `top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Keys:\n  \
    t, p, c, g  show topics, partitions, clients or groups; Tab shows the next\n  \
    s           sort by the next figure\n  \
    w           average over the next window\n  \
    Enter       show the command that sets the selected client's quota\n  \
    q           quit\n\n\
    Without a terminal, or with -o json, it prints one sample. That exits with 1 if a node is missing.\n\n\
    Examples:\n  \
    purlin top\n  \
    purlin top clients --last 5m --once\n  \
    purlin top partitions --topic orders -o json")]
pub(super) struct TopArgs {
    /// The view [default: topics in the live view, and all four in one sample]
    #[arg(value_enum)]
    view: Option<ViewFlag>,
    /// Average the rates over this time, up to 15m [default: 10s in the live view, 1m in one sample]
    #[arg(long, value_name = "DURATION", value_parser = inspect::window(load::WINDOW_MS_MAX))]
    last: Option<u64>,
    /// The figure by which rows are ranked
    #[arg(long, value_enum, default_value_t = SortFlag::Bytes)]
    sort: SortFlag,
    /// Only this topic, in the views of topics and partitions
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// The most rows in a view [default: 200 in the live view, 10 in one sample]
    #[arg(long, value_name = "N", value_parser = inspect::limit(load::ROWS_MAX))]
    limit: Option<usize>,
    /// Print one sample, also on a terminal
    #[arg(long)]
    once: bool,
    /// Seconds between two samples of the live view
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = super::cluster::interval)]
    interval: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl TopArgs {
    fn is_live(&self) -> bool {
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal() && !is_dumb;
        has_terminal && !self.once && self.cluster.output.format == Format::Table
    }

    fn query(&self, window_ms: u64, limit: usize) -> load::Query {
        load::Query {
            view: self.view.map_or(View::Topics, View::from),
            sort: self.sort.into(),
            window_ms: self.last.unwrap_or(window_ms),
            topic: self.topic.clone(),
            limit: self.limit.unwrap_or(limit),
        }
    }
}

pub(super) fn run(args: &TopArgs) -> Result<(), Failure> {
    let view = args.view.map(View::from);
    if args.topic.is_some() && matches!(view, Some(View::Clients | View::Groups)) {
        return Err(Failure::Usage("--topic filters only topics and partitions".to_owned()));
    }
    block_on(async {
        let admin = args.cluster.admin().await?;
        if let Some(topic) = &args.topic {
            admin.topic(topic).await?;
        }
        if args.is_live() {
            let query = args.query(LIVE_WINDOW_MS, LIVE_ROWS);
            return live::run(&admin, query, args.interval, &args.cluster.connect).await;
        }
        let views = match (view, &args.topic) {
            (Some(view), _) => vec![view],
            (None, Some(_)) => vec![View::Topics, View::Partitions],
            (None, None) => rows::VIEWS.to_vec(),
        };
        let query = args.query(SAMPLE_WINDOW_MS, SAMPLE_ROWS);
        sample::print(&admin, &views, &query, &args.cluster).await
    })
}
