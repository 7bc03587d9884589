//! `purlin produce` without a transaction. A failure reports how many records were stored.

use super::check::RecordLimits;
use super::input::Chunk;
use super::{ProduceArgs, explain};
use purlin_client_core::{Admin, Producer};
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::limits::CLI_LARGE_RECORD_BYTES;
use purlin_terminal::progress::{Progress, note};
use purlin_terminal::text::counted;
use tokio::sync::mpsc;

/// Sends all the chunks of records that the input thread reads. `is_finite` means that all inputs
/// are regular files. An interrupt then counts as a failure, because it leaves records unsent.
pub(super) async fn produce(
    args: &ProduceArgs,
    admin: &Admin,
    producer: &Producer,
    mut chunks: mpsc::Receiver<Result<Chunk, Failure>>,
    is_finite: bool,
) -> Result<(), Failure> {
    let mut progress = Progress::new(!args.quiet);
    let mut interrupts = Interrupts::listen()?;
    let first_interrupt = interrupts.clone();
    let sending = async {
        let send_result =
            send_chunks(args, admin, producer, &mut chunks, &mut progress, first_interrupt).await;
        producer.flush().await;
        send_result
    };
    // After one interrupt, the records already read are still delivered. A second ends the wait.
    let send_result = tokio::select! {
        send_result = sending => Some(send_result),
        () = interrupts.wait(2) => None,
    };
    progress.line.finish();
    match send_result {
        Some(Ok(true)) if is_finite => {
            report_outcome(args, producer, &progress, Err(Failure::plain("interrupted")))
        }
        Some(send_result) => report_outcome(args, producer, &progress, send_result),
        None => {
            let acknowledged = producer.totals().acknowledged;
            Err(Failure::plain(format!("interrupted with {acknowledged} records acknowledged")))
        }
    }
}

/// Sends the chunks of records as they arrive, and returns whether an interrupt ended the input.
async fn send_chunks(
    args: &ProduceArgs,
    admin: &Admin,
    producer: &Producer,
    chunks: &mut mpsc::Receiver<Result<Chunk, Failure>>,
    progress: &mut Progress,
    mut interrupts: Interrupts,
) -> Result<bool, Failure> {
    let mut interrupted = false;
    let mut record_limits = None;
    loop {
        let chunk = tokio::select! {
            chunk = chunks.recv() => chunk,
            () = interrupts.wait(1), if !interrupted => {
                // The chunks that are already in the channel are still sent.
                chunks.close();
                interrupted = true;
                continue;
            }
        };
        let Some(chunk) = chunk else { return Ok(interrupted) };
        let Chunk { records, bytes } = chunk?;
        let count = records.len() as u64;
        for (origin, record) in records {
            // A large record is checked here, because the cluster would refuse it only after later
            // records have been stored.
            if record_limits.is_none() && record.bytes_max() > CLI_LARGE_RECORD_BYTES {
                // If the topic's limits cannot be read, the record is sent unchecked, and the next
                // large record tries again. A short outage therefore does not fail the command
                // here. Only the producer's timeout does.
                record_limits =
                    RecordLimits::of(admin, &args.topic, None, &args.options()).await.ok();
            }
            record_limits
                .iter()
                .try_for_each(|record_limits| record_limits.check(&record))
                .map_err(|error| origin.locate(error))?;
            producer.send(record).await.map_err(|error| origin.locate(explain(error)))?;
        }
        progress.add(count, bytes);
        // Once something failed, more input would only fail too.
        if producer.totals().first_error.is_some() {
            return Ok(interrupted);
        }
    }
}

/// Prints the totals, or returns the first failure with advice on how to go on. `send_result` says
/// whether an interrupt ended the input.
fn report_outcome(
    args: &ProduceArgs,
    producer: &Producer,
    progress: &Progress,
    send_result: Result<bool, Failure>,
) -> Result<(), Failure> {
    let totals = producer.totals();
    if let Some(error) = totals.first_error {
        let failure = explain(error);
        let Failure::Failed { cause, next } = failure else { return Err(failure) };
        let acknowledged = totals.acknowledged;
        let failed = totals.failed;
        let cause = format!("{cause} ({acknowledged} records acknowledged, {failed} not)");
        let unordered = (acknowledged > 0).then_some(
            "the stored records need not be the first ones, so empty the topic before you load them \
             again; a load with --transactional-id and --commit-every can be continued",
        );
        return Err(Failure::Failed { cause, next: join_advice(next, unordered) });
    }
    let interrupted =
        send_result.map_err(|failure| with_sent_count(failure, totals.acknowledged, args.skip))?;
    if !args.quiet {
        let interrupted = if interrupted { "interrupted; " } else { "" };
        let mut text = format!("{interrupted}{} to '{}'", progress.text(), args.topic);
        if interrupted.is_empty() && totals.acknowledged != progress.records {
            text.push_str(&format!(", {} acknowledged", totals.acknowledged));
        }
        note(&text);
    }
    args.print_totals(totals.acknowledged, progress.bytes, None)
}

/// Adds to a failure how many records were `sent` after the `skipped` ones, and how to resume.
pub(super) fn with_sent_count(failure: Failure, sent: u64, skipped: u64) -> Failure {
    let Failure::Failed { cause, next } = failure else { return failure };
    let count = match sent {
        0 => "nothing was sent".to_owned(),
        1 => "1 record was sent".to_owned(),
        _ => format!("{} were sent", counted(sent as usize, "record")),
    };
    Failure::Failed {
        cause: format!("{cause} ({count})"),
        next: with_resume_advice(next, sent, skipped),
    }
}

/// Appends the advice to resume with `--skip`, if any records were `sent`.
pub(super) fn with_resume_advice(next: Option<String>, sent: u64, skipped: u64) -> Option<String> {
    let resume =
        format!("to go on without repeats, pass the input again with --skip {}", skipped + sent);
    join_advice(next, (sent > 0).then_some(&resume))
}

/// Joins two optional pieces of advice.
fn join_advice(first: Option<String>, second: Option<&str>) -> Option<String> {
    first
        .into_iter()
        .chain(second.map(str::to_owned))
        .reduce(|first, second| format!("{first}; {second}"))
}
