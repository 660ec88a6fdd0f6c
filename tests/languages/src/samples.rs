//! The services `Samples` and `Basics`, which have each kind of type and method. `values.json` has calls of them.

#![expect(missing_docs, reason = "clients must work with and without doc comments")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rpcnet::{Reason, Result, Status, prelude::*};
use serde_json::Value;

use crate::types::*;

/// Has each kind of type and method. A method `echo_*` returns its argument.
#[rpc_trait(schemars)]
pub trait Samples {
    #[rpc(read)]
    async fn echo_line(&self, value: Line) -> Result<Line>;
    #[rpc(read)]
    async fn echo_priority(&self, value: Priority) -> Result<Priority>;
    #[rpc(read)]
    async fn echo_figure(&self, value: Figure) -> Result<Figure>;
    #[rpc(read)]
    async fn echo_event(&self, value: Event) -> Result<Event>;
    #[rpc(read)]
    async fn echo_command(&self, value: Command) -> Result<Command>;
    #[rpc(read)]
    async fn echo_lookup(&self, value: Lookup) -> Result<Lookup>;
    #[rpc(read)]
    async fn echo_article(&self, value: Article) -> Result<Article>;
    #[rpc(read)]
    async fn echo_labels(&self, value: Labels) -> Result<Labels>;
    #[rpc(read)]
    async fn echo_category(&self, value: Category) -> Result<Category>;
    #[rpc(read)]
    async fn echo_formula(&self, value: Formula) -> Result<Formula>;
    #[rpc(read)]
    async fn echo_integers(&self, value: Integers) -> Result<Integers>;
    #[rpc(read)]
    async fn echo_u64(&self, value: u64) -> Result<u64>;
    #[rpc(read)]
    async fn echo_floats(&self, value: Floats) -> Result<Floats>;
    #[rpc(read)]
    async fn echo_bytes(&self, value: Bytes) -> Result<Bytes>;
    #[rpc(read)]
    async fn echo_attachment(&self, value: Attachment) -> Result<Attachment>;
    #[rpc(read)]
    async fn echo_maps(&self, value: Maps) -> Result<Maps>;
    #[rpc(read)]
    async fn echo_options(&self, value: Options) -> Result<Options>;
    #[rpc(read)]
    async fn echo_nullable(&self, value: Option<String>) -> Result<Option<String>>;
    #[rpc(read)]
    async fn echo_tuple(&self, value: (u64, String, [f64; 2])) -> Result<(u64, String, [f64; 2])>;
    #[rpc(read)]
    async fn echo_booking(&self, value: Booking) -> Result<Booking>;
    #[rpc(read)]
    async fn echo_json(&self, value: Value) -> Result<Value>;
    #[rpc(read)]
    async fn echo_lines(&self, value: Page<Line>) -> Result<Page<Line>>;
    #[rpc(read)]
    async fn echo_numbers(&self, value: Page<u64>) -> Result<Page<u64>>;
    #[rpc(read)]
    async fn echo_renamed(&self, value: Renamed) -> Result<Renamed>;
    #[rpc(read)]
    async fn echo_keywords(&self, value: Keywords) -> Result<Keywords>;

    /// Has no arguments and no result.
    #[rpc(idempotent)]
    async fn ping(&self) -> Result<()>;
    /// Returns its arguments as one text. Their names and its own are keywords in Python or TypeScript.
    async fn import(&self, from: String, class: u32, default: Option<bool>) -> Result<String>;
    /// Returns the line with the id 1. The id 2 is locked, and all others are not found.
    #[rpc(read, timeout = "5s")]
    async fn find(&self, id: u64) -> Result<Line, FindError>;
    /// Fails with an `AppError` that has this message.
    async fn fail(&self, message: String) -> Result<()>;
    /// Returns the number of the receipt, which starts at 1 and increases with each execution.
    async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64>;
    /// Returns its id. The id 2 is locked, and an order for `backorder` stays open.
    #[rpc(durable)]
    async fn order(
        &self,
        ctx: Context,
        request_id: Uuid,
        id: u64,
        product: Option<String>,
    ) -> Result<u64, FindError>;
    /// Streams `count` events `counted`, whose totals descend from the largest `u64`.
    #[rpc(read)]
    async fn watch(&self, count: u8) -> Result<Streaming<Event>>;
    /// Streams the numbers below `count`, and then fails.
    async fn watch_and_fail(&self, count: u8) -> Result<Streaming<u32>>;
    /// Streams `first`, and then waits until the client cancels the call.
    async fn watch_and_wait(&self, first: u32) -> Result<Streaming<u32>>;
    /// Streams tokens until there are `count`. Each one is the sum of the earlier ones plus one.
    #[rpc(read, resume = "so_far")]
    async fn watch_tokens(&self, count: u8, so_far: Vec<u32>) -> Result<Streaming<u32>>;
    /// Streams the two pages after an offset.
    #[rpc(idempotent, resume = "after", cursor = "end_offset")]
    async fn watch_pages(&self, after: Option<u64>) -> Result<Streaming<PageOfText>>;
    /// Takes a stream, so HTTP clients cannot call it.
    async fn sum(&self, numbers: Streaming<u32>) -> Result<u64>;
}

/// Is described without schemars.
#[rpc_trait]
pub trait Basics {
    #[rpc(read)]
    async fn echo_line(&self, value: Line) -> Result<Line>;
    #[rpc(read)]
    async fn echo_figure(&self, value: Figure) -> Result<Figure>;
    #[rpc(read)]
    async fn echo_attachment(&self, value: Attachment) -> Result<Attachment>;
    #[rpc(read)]
    async fn echo_uuid(&self, value: Uuid) -> Result<Uuid>;
}

/// Implements [`Samples`] and [`Basics`].
#[derive(Debug, Default)]
pub struct SampleService {
    receipts: AtomicU64,
    /// The number of tokens after which a stream waits forever.
    stall_after: Option<usize>,
}

impl SampleService {
    /// Creates a service whose streams of tokens stall, so that a test can kill it in the middle of one.
    pub fn stalling_after(tokens: Option<usize>) -> Self {
        Self { stall_after: tokens, ..Self::default() }
    }
}

/// An item whose cursor has another name in JSON.
#[derive(Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PageOfText {
    pub name: String,
    pub end_offset: u64,
}

macro_rules! echoes {
    ($($method:ident: $value:ty,)*) => {$(
        async fn $method(&self, value: $value) -> Result<$value> {
            Ok(value)
        }
    )*};
}

impl Samples for SampleService {
    echoes! {
        echo_line: Line,
        echo_priority: Priority,
        echo_figure: Figure,
        echo_event: Event,
        echo_command: Command,
        echo_lookup: Lookup,
        echo_article: Article,
        echo_labels: Labels,
        echo_category: Category,
        echo_formula: Formula,
        echo_integers: Integers,
        echo_u64: u64,
        echo_floats: Floats,
        echo_bytes: Bytes,
        echo_attachment: Attachment,
        echo_maps: Maps,
        echo_options: Options,
        echo_nullable: Option<String>,
        echo_tuple: (u64, String, [f64; 2]),
        echo_booking: Booking,
        echo_json: Value,
        echo_lines: Page<Line>,
        echo_numbers: Page<u64>,
        echo_renamed: Renamed,
        echo_keywords: Keywords,
    }

    async fn ping(&self) -> Result<()> {
        Ok(())
    }

    async fn import(&self, from: String, class: u32, default: Option<bool>) -> Result<String> {
        Ok(format!("{from} {class} {default:?}"))
    }

    async fn find(&self, id: u64) -> Result<Line, FindError> {
        match id {
            1 => Ok(Line { product: "tea".to_owned(), count: 2, weight: 0.25, note: None }),
            2 => Err(FindError::Locked),
            _ => Err(FindError::NotFound { id }),
        }
    }

    async fn fail(&self, message: String) -> Result<()> {
        Err(message.into())
    }

    async fn pay(&self, _: Uuid, _: u64) -> Result<u64> {
        Ok(self.receipts.fetch_add(1, Relaxed) + 1)
    }

    async fn order(&self, ctx: Context, _: Uuid, id: u64, product: Option<String>) -> Result<u64, FindError> {
        if product.as_deref() == Some("backorder") {
            let restock = ctx.run_infallible_step("restock", |_| std::future::pending::<()>());
            restock.await.map_err(|_| FindError::Locked)?;
        }
        if id == 2 { Err(ctx.final_error(FindError::Locked)) } else { Ok(id) }
    }

    async fn watch(&self, count: u8) -> Result<Streaming<Event>> {
        let event = |index| Event::Counted { total: u64::MAX - u64::from(index), change: -1 };
        Ok(Streaming::iter((0..count).map(event)))
    }

    async fn watch_and_fail(&self, count: u8) -> Result<Streaming<u32>> {
        let count = u32::from(count);
        let aborted = || Status::new(Reason::StreamAborted, Executed::Yes, "the sensor is offline");
        let check = move |number| if number < count { Ok(number) } else { Err(aborted()) };
        Ok(Streaming::iter(0..=count).try_map(check))
    }

    async fn watch_tokens(&self, count: u8, mut so_far: Vec<u32>) -> Result<Streaming<u32>> {
        let ((sender, tokens), stall_after) = (Streaming::channel(1), self.stall_after);
        tokio::spawn(async move {
            while so_far.len() < count.into() {
                if stall_after == Some(so_far.len()) {
                    // The tokens are on their way by then. A kill before that would only resume the stream earlier.
                    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
                    println!("stalled");
                    return sender.closed().await;
                }

                let token = so_far.iter().copied().fold(1, u32::wrapping_add);
                so_far.push(token);
                if sender.send(token).await.is_err() {
                    return;
                }
            }
            sender.finish();
        });
        Ok(tokens)
    }

    async fn watch_pages(&self, after: Option<u64>) -> Result<Streaming<PageOfText>> {
        let page = move |number| PageOfText {
            name: format!("page {number}"),
            end_offset: after.unwrap_or_default().saturating_add(number),
        };
        Ok(Streaming::iter([1, 2].map(page)))
    }

    async fn watch_and_wait(&self, first: u32) -> Result<Streaming<u32>> {
        let (sender, numbers) = Streaming::channel(1);
        tokio::spawn(async move {
            if sender.send(first).await.is_ok() {
                sender.closed().await;
            }
        });
        Ok(numbers)
    }

    async fn sum(&self, mut numbers: Streaming<u32>) -> Result<u64> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await.transpose()? {
            sum += u64::from(number);
        }
        Ok(sum)
    }
}

impl Basics for SampleService {
    echoes! {
        echo_line: Line,
        echo_figure: Figure,
        echo_attachment: Attachment,
        echo_uuid: Uuid,
    }
}
