//! An encoder for frames that is written from the description of the protocol. It can also encode invalid frames.

use rpcnet::MethodId;

pub(crate) const CALL: u8 = 1;
pub(crate) const DATA: u8 = 2;
pub(crate) const CANCEL: u8 = 4;
pub(crate) const PING: u8 = 5;
pub(crate) const GO_AWAY: u8 = 7;
pub(crate) const FINISH: u8 = 8;
pub(crate) const RESET: u8 = 9;
pub(crate) const STOP: u8 = 10;
pub(crate) const CREDIT: u8 = 11;
const BULK: u8 = 13;
/// A kind that no version of the protocol defines.
pub(crate) const UNKNOWN: u8 = 200;

pub(crate) const END: u8 = 1;
pub(crate) const KEYED: u8 = 2;
pub(crate) const STREAMING: u8 = 4;
pub(crate) const ITEMS: u8 = 8;
pub(crate) const METADATA: u8 = 32;
pub(crate) const COMPRESSED: u8 = 128;

/// The flag of a hello that offers compression.
pub(crate) const HELLO_LZ4: u16 = 4;
/// The same for bulk transfer, in the second byte of the flags.
pub(crate) const HELLO_BULK: u16 = 1 << 8;

const HEADER_BYTES: usize = 16;
const REPLY: u8 = 3;

/// The length of a client's hello.
pub(crate) const HELLO_BYTES: usize = 26;

/// The hello of a client: version 2, messages of up to 16 MiB, no inbound calls, a stream window of 256 KiB.
pub(crate) const HELLO: [u8; HELLO_BYTES] = *b"RpcN\x02\x02\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x04\0\0\0";

/// Returns the stream id of a call. A connection must use new slots in ascending order.
pub(crate) fn call_id(sequence: u64, slot: u64) -> u64 {
    sequence << 24 | slot << 1
}

/// The number of slots that an attack reuses when it makes more calls than can run at once.
pub(crate) const SLOTS_USED: u64 = 4000;

/// Returns the stream id of the call with this number, starting with 0, and cancels the previous call in its slot.
///
/// The cancellation follows [`SLOTS_USED`] calls later, so that the handler has started. The server would discard a call that is
/// cancelled in the same read.
pub(crate) fn next_call_id(out: &mut Vec<u8>, number: u64) -> u64 {
    if let Some(previous) = number.checked_sub(SLOTS_USED) {
        put_empty_frame(out, CANCEL, call_id(previous + 1, previous % SLOTS_USED));
    }
    call_id(number + 1, number % SLOTS_USED)
}

/// Appends a frame.
pub(crate) fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, id: u64, head: &[u8], payload: &[u8]) {
    put_header(out, kind, flags, id, head.len() + payload.len(), head.len());
    out.extend_from_slice(head);
    out.extend_from_slice(payload);
}

/// Appends a frame header with arbitrary lengths.
pub(crate) fn put_header(out: &mut Vec<u8>, kind: u8, flags: u8, id: u64, length: usize, head: usize) {
    out.extend_from_slice(&(length as u32).to_le_bytes());
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&(head as u16).to_le_bytes());
    out.extend_from_slice(&id.to_le_bytes());
}

/// Appends a frame without head and payload.
pub(crate) fn put_empty_frame(out: &mut Vec<u8>, kind: u8, id: u64) {
    put_frame(out, kind, 0, id, &[], &[]);
}

/// Appends a complete call without a deadline.
pub(crate) fn put_call(out: &mut Vec<u8>, method: &str, flags: u8, id: u64, arguments: &[u8]) {
    put_frame(out, CALL, END | flags, id, &encode_call_head(method), arguments);
}

/// Appends the first frame of a call whose arguments follow.
pub(crate) fn put_call_start(out: &mut Vec<u8>, method: &str, id: u64) {
    put_frame(out, CALL, 0, id, &encode_call_head(method), &[]);
}

/// Appends a call whose arguments are longer than a frame.
pub(crate) fn put_long_call(out: &mut Vec<u8>, method: &str, id: u64, arguments: &[u8]) {
    put_call_start(out, method, id);
    for part in arguments.chunks(60_000) {
        put_frame(out, DATA, 0, id, &[], part);
    }
    put_frame(out, DATA, END, id, &[], &[]);
}

/// Announces a message of `length` bytes, and appends its first part.
pub(crate) fn put_bulk(out: &mut Vec<u8>, id: u64, length: usize, part: &[u8]) {
    let head = [&(part.len() as u32).to_le_bytes()[..], &(length as u32).to_le_bytes(), &[0]].concat();
    put_frame(out, BULK, 0, id, &head, &[]);
    out.extend_from_slice(part);
}

/// Appends a call with a request id.
pub(crate) fn put_keyed_call(out: &mut Vec<u8>, method: &str, id: u64, request_id: u128) {
    let head = [&encode_call_head(method)[..], &request_id.to_le_bytes()].concat();
    put_frame(out, CALL, END | KEYED, id, &head, &[]);
}

/// Appends a call with 8 KiB of metadata, the maximum, in this number of pairs.
pub(crate) fn put_metadata_call(out: &mut Vec<u8>, method: &str, id: u64, pairs: u16) {
    let mut head = encode_call_head(method);
    head.extend_from_slice(&pairs.to_le_bytes());
    let value = vec![b'x'; usize::from(METADATA_BYTES / pairs) - METADATA_PAIR_BYTES];
    for pair in 0..pairs {
        head.extend_from_slice(&4u16.to_le_bytes());
        head.extend_from_slice(format!("{pair:04x}").as_bytes());
        head.extend_from_slice(&(value.len() as u16).to_le_bytes());
        head.extend_from_slice(&value);
    }
    put_frame(out, CALL, END | METADATA, id, &head, &[]);
}

const METADATA_BYTES: u16 = 8 << 10;
/// The encoded size of a pair with a name of four letters and an empty value.
const METADATA_PAIR_BYTES: usize = 8;

/// Encodes a call head with a method, and without deadline and fingerprint.
fn encode_call_head(method: &str) -> Vec<u8> {
    let method = u64::from_str_radix(&MethodId::from_name(method).to_string(), 16).unwrap_or_default();
    [&method.to_le_bytes()[..], &u64::MAX.to_le_bytes(), &[0; 4]].concat()
}

/// Appends frames of an unknown kind with a total size of `bytes`. The server skips them.
pub(crate) fn put_padding(out: &mut Vec<u8>, bytes: usize) {
    let payload = [0; 60_000];
    let end = out.len() + bytes;
    while out.len() < end {
        let length = (end - out.len()).saturating_sub(16).min(payload.len());
        put_frame(out, UNKNOWN, 0, 0, &[], &payload[..length]);
    }
}

/// Finds the responses in the bytes of the server.
#[derive(Debug, Default)]
pub(crate) struct ResponseReader {
    buffer: Vec<u8>,
    /// The stream id and the number of bytes of each CREDIT frame.
    pub(crate) credits: Vec<(u64, u32)>,
}

impl ResponseReader {
    /// Processes received bytes and calls `on_response` with the outcome of each response.
    pub(crate) fn handle_bytes(&mut self, bytes: &[u8], mut on_response: impl FnMut(&'static str)) {
        self.buffer.extend_from_slice(bytes);
        let mut at = 0;
        while let Some(header) = self.buffer[at..].first_chunk::<HEADER_BYTES>() {
            let [a, b, c, d, kind, ..] = *header;
            let end = at + HEADER_BYTES + u32::from_le_bytes([a, b, c, d]) as usize;
            let Some(frame) = self.buffer.get(at + HEADER_BYTES..end) else { break };
            if kind == REPLY {
                on_response(response_name(frame));
            }
            if let (CREDIT, Some(id), Some(bytes)) = (kind, header.last_chunk(), frame.first_chunk()) {
                self.credits.push((u64::from_le_bytes(*id), u32::from_le_bytes(*bytes)));
            }
            at = end;
        }
        self.buffer.drain(..at);
    }
}

/// The outcome of a call to an unknown method whose error lists methods of the server.
pub(crate) const METHODS_LISTED: &str = "UnknownMethod with a list of methods";

/// Returns the outcome of a response, or the reason of its status.
fn response_name(frame: &[u8]) -> &'static str {
    match *frame {
        [0, ..] => "Ok",
        [1 | 2, ..] => "Err",
        [3, _, _, 4, ..] if frame.windows(7).any(|text| text == b"Target/") => METHODS_LISTED,
        [3, _, _, 4, ..] => "UnknownMethod",
        [3, _, _, 5, ..] => "UndecodableArguments",
        [3, _, _, 8, ..] => "MessageTooLarge",
        [3, _, _, 9, ..] => "TooManyCalls",
        [3, _, _, 10, ..] => "Overloaded",
        [3, _, _, 19, ..] => "IncompatibleMethod",
        _ => "another status",
    }
}
