//! Resumes the stream of a method with `#[rpc(resume)]`, without its Rust types.

use std::{collections::BTreeMap, future::poll_fn};

use bytes::Bytes;
use futures_util::StreamExt;
use rpcnet::{
    Codec, Status, Streaming,
    schema::{MethodSchema, Type},
    workspace::{
        ResumeMark, Resumption,
        plain_json::{self, Output},
    },
};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    catalog::find_json_name,
    output::{self, Tone},
};

/// The members of an object. Their text stays as it is, so that no number is rounded.
type Members = BTreeMap<String, Box<RawValue>>;

/// Returns how the stream of the method continues, or `None` if it is not resumable.
pub(super) fn resumption(method: &MethodSchema) -> Option<Resumption> {
    let name = method.resume.as_ref()?;
    let index = method.arguments.iter().position(|argument| argument.name == *name)?;
    let keeps_all = !matches!(method.arguments[index].value, Type::Optional(_));

    let position = Position { method: method.clone(), index, keeps_all };
    Some(Resumption {
        mark: ResumeMark::continuation(name, method.cursor.as_deref()),
        keeps_all,
        arguments: Box::new(move |first, items| {
            position.arguments(first, items).map_err(|error| error.to_string())
        }),
    })
}

/// Waits for the next item. Reports an interruption once, because it can last until the deadline.
pub(super) async fn next_item(items: &mut Streaming<Bytes>) -> Option<Result<Bytes, Status>> {
    let mut is_reported = false;

    poll_fn(|cx| {
        let item = items.poll_next_unpin(cx);
        if let Some(cause) = items.interruption().filter(|_| !is_reported) {
            output::remark([Tone::Faint.text(format_args!("resuming the stream: {}", cause.message()))]);
            is_reported = true;
        }
        item
    })
    .await
}

struct Position {
    method: MethodSchema,
    /// The index of the argument.
    index: usize,
    keeps_all: bool,
}

impl Position {
    fn arguments(&self, first: &[u8], items: &mut dyn Iterator<Item = &[u8]>) -> rpcnet::Result<Bytes> {
        let argument = &self.method.arguments[self.index];
        let mut arguments = self.by_name(first)?;
        let given =
            [&argument.name].into_iter().chain(&argument.aliases).find_map(|name| arguments.remove(name));

        let mut cursors: Vec<Box<RawValue>> = match given {
            Some(given) if self.keeps_all => serde_json::from_str(given.get())?,
            _ => Vec::new(),
        };
        let is_plain = first.starts_with(plain_json::PREFIX);
        for item in items {
            let cursor = self.cursor(item)?;
            cursors.push(if is_plain {
                serde_json::from_str(&Output::Plain.convert(cursor.get())?)?
            } else {
                cursor
            });
        }

        let position = if self.keeps_all { to_raw_value(&cursors)? } else { to_raw_value(&cursors.last())? };
        if position.get() == "null" {
            return Err("its position is `null`, which would start it again".into());
        }

        arguments.insert(argument.name.clone(), position);
        let prefix = if is_plain { plain_json::PREFIX } else { Codec::JSON_PREFIX };
        Ok([prefix, &serde_json::to_vec(&arguments)?].concat().into())
    }

    /// Reads arguments, which can also be an array.
    fn by_name(&self, message: &[u8]) -> serde_json::Result<Members> {
        let Ok(values) = serde_json::from_slice::<Vec<Box<RawValue>>>(json(message)) else {
            return serde_json::from_slice(json(message));
        };
        Ok(self.method.arguments.iter().map(|argument| argument.name.clone()).zip(values).collect())
    }

    fn cursor(&self, item: &[u8]) -> rpcnet::Result<Box<RawValue>> {
        let Some(field) = &self.method.cursor else { return Ok(serde_json::from_slice(json(item))?) };

        let members: Members = serde_json::from_slice(json(item))?;
        let name = find_json_name(members.keys().map(String::as_str), field);
        let name =
            name.ok_or_else(|| format!("the JSON of its items has no member for the cursor `{field}`"))?;
        Ok(members[name].clone())
    }
}

fn json(message: &[u8]) -> &[u8] {
    message.strip_prefix(Codec::JSON_PREFIX).unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use rpcnet::{prelude::*, schema::Schema};
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Chunk {
        end_offset: u128,
    }

    #[rpc_trait]
    trait Files {
        #[rpc(read, resume = "after", cursor = "end_offset")]
        async fn download(&self, path: String, after: Option<u128>) -> rpcnet::Result<Streaming<Chunk>>;

        #[rpc(read, resume = "so_far")]
        async fn lines(
            &self,
            #[rpc(alias = "seen")] so_far: Vec<String>,
        ) -> rpcnet::Result<Streaming<String>>;
    }

    fn continuation(method: &str, first: &str, items: &[&str]) -> Result<String, String> {
        let resumption = resumption(&Schema::of::<FilesClient>().services["Files"].methods[method]).unwrap();
        let message =
            (resumption.arguments)(&first.to_owned().into(), &mut items.iter().map(|item| item.as_bytes()))?;
        Ok(crate::invocation::to_json(&message))
    }

    #[test]
    fn the_cursor_of_the_last_item_replaces_the_argument() {
        let expected = r#"{"after":18446744073709551617,"path":"a"}"#;
        for first in [r#"{"path":"a"}"#, r#"{"path":"a","after":1}"#, r#"["a",null]"#] {
            assert_eq!(
                continuation("download", first, &[r#"{"endOffset":18446744073709551617}"#]).unwrap(),
                expected
            );
        }
    }

    #[test]
    fn a_body_of_the_http_port_continues_in_its_form() {
        let resumption = resumption(&Schema::of::<FilesClient>().services["Files"].methods["lines"]).unwrap();
        let plain = |json: &str| Bytes::from([plain_json::PREFIX, json.as_bytes()].concat());

        let mut items = [&br#"{"$bytes":"Yg=="}"#[..]].into_iter();
        let message = (resumption.arguments)(&plain(r#"{"so_far":["YQ=="]}"#), &mut items);
        assert_eq!(message.unwrap(), plain(r#"{"so_far":["YQ==","Yg=="]}"#));
    }

    #[test]
    fn all_items_follow_those_of_the_caller() {
        let arguments = continuation("lines", r#"{"seen":["a"]}"#, &[r#""b""#, r#""c""#]);
        assert_eq!(arguments.unwrap(), r#"{"so_far":["a","b","c"]}"#);
    }

    #[test]
    fn a_position_that_is_null_or_ambiguous_is_an_error() {
        for item in [r#"{"endOffset":null}"#, r#"{"endOffset":1,"EndOffset":2}"#] {
            continuation("download", r#"{"path":"a"}"#, &[item]).unwrap_err();
        }
    }

    #[test]
    fn an_item_without_the_cursor_is_an_error() {
        let error = continuation("download", r#"{"path":"a"}"#, &[r#"{"end":1}"#]).unwrap_err();
        assert_eq!(error, "the JSON of its items has no member for the cursor `end_offset`");
    }
}
