//! Sends the lines of standard input as the items of a stream.

use std::{
    collections::BTreeSet,
    io::{BufRead, Read},
};

use bytes::Bytes;
use futures_util::stream;
use rpcnet::{
    Executed, Reason, Status, Streaming,
    schema::{ServiceSchema, Type},
};
use tokio::sync::mpsc;

use crate::{
    invocation::{INPUT_BYTES_MAX, to_message},
    output,
    review::{Finding, Review},
};

/// The number of lines that are read ahead. The flow control of the stream slows down the reader beyond it.
const LINES_BUFFERED_MAX: usize = 16;

/// Returns a stream of the lines that are not empty. An invalid line aborts it, so that the method does not take a part for the whole.
pub(super) fn lines_of_stdin(service: ServiceSchema, item_type: Type) -> Streaming<Bytes> {
    let (sender, mut receiver) = mpsc::channel(LINES_BUFFERED_MAX);

    // A thread, because the runtime would wait for a blocked read before the process can end.
    std::thread::spawn(move || {
        if let Err(message) = send_lines(&sender, &service, &item_type) {
            output::error(&message);
            let _ = sender.blocking_send(Err(Status::new(Reason::StreamAborted, Executed::Unknown, message)));
        }
    });
    Streaming::from_results(stream::poll_fn(move |context| receiver.poll_recv(context)))
}

fn send_lines(
    sender: &mpsc::Sender<Result<Bytes, Status>>,
    service: &ServiceSchema,
    item_type: &Type,
) -> Result<(), String> {
    let mut stdin = std::io::stdin().lock();
    let mut reported = BTreeSet::new();

    for number in 1_u64.. {
        let mut line = String::new();
        let length = stdin.by_ref().take(INPUT_BYTES_MAX).read_line(&mut line);

        match length.map_err(|error| format!("cannot read line {number} of standard input: {error}"))? as u64
        {
            0 => break,
            INPUT_BYTES_MAX => {
                return Err(format!("line {number} of standard input exceeds {INPUT_BYTES_MAX} bytes"));
            }
            _ if rpcnet::workspace::text::trim(&line).is_empty() => continue,
            _ => {}
        }

        let item = to_message(&line)
            .map_err(|error| format!("line {number} of standard input is not JSON: {error}"))?;
        for (finding, path) in Review::of_item(service, item_type, &line).findings {
            let message = format!("line {number} of standard input: {}", finding.message(&path));
            if finding == Finding::Misspelled {
                return Err(message);
            } else if finding != Finding::Hidden && reported.insert(finding) {
                output::note(message);
            }
        }

        if sender.blocking_send(Ok(item)).is_err() {
            break;
        }
    }
    Ok(())
}
