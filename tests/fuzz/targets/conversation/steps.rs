//! The frames of a hostile peer, and the operations on the connection that receives them.

use arbitrary::Arbitrary;

/// One step. A `call_index` selects one of the connection's own calls (`is_outbound`) or one of the peer's.
#[derive(Debug, Arbitrary)]
pub(crate) enum Step<'a> {
    /// The peer sends these bytes.
    SendRaw(&'a [u8]),
    SendFrame(Frame<'a>),
    /// Delivers this many of the bytes that the peer has sent.
    Deliver(u16),
    AdvanceTime {
        millis: u16,
    },
    /// Reports that the transport has accepted bytes.
    WriteProgress,
    /// Takes everything that the connection wants to send.
    TakeOutgoing,
    OpenCall {
        bytes: u16,
        timeout_ms: Option<u16>,
        streaming: bool,
        items_follow: bool,
    },
    CloseCall(u8),
    SendResponse {
        call_index: u8,
        /// `None` sends an error.
        response_bytes: Option<u16>,
        items_follow: bool,
    },
    WriteItems {
        call_index: u8,
        is_outbound: bool,
        bytes: u16,
        count: u8,
    },
    FinishStream {
        call_index: u8,
        is_outbound: bool,
        is_complete: bool,
    },
    ReadItems {
        call_index: u8,
        is_outbound: bool,
    },
    StopReading(u8),
    GoAway,
    CloseTransport {
        is_broken: bool,
    },
}

/// A frame whose length fields are correct.
#[derive(Debug, Arbitrary)]
pub(crate) struct Frame<'a> {
    kind: u8,
    flags: u8,
    id: FrameId,
    head: Head<'a>,
    payload: u16,
}

/// Which stream id the generated frame carries.
#[derive(Debug, Arbitrary)]
enum FrameId {
    /// A new call of the peer.
    Next {
        slot: u8,
    },
    /// One of the peer's recent calls.
    Previous {
        age: u8,
        slot: u8,
    },
    /// A call that the connection under test may have opened.
    Outbound {
        sequence: u8,
        slot: u8,
    },
    Arbitrary(u64),
}

#[derive(Debug, Arbitrary)]
enum Head<'a> {
    None,
    /// A head that is valid for the frame's kind and flags.
    Valid(u32),
    Raw(&'a [u8]),
}

impl Frame<'_> {
    /// Encodes the frame.
    ///
    /// `last_sequence` is the sequence number of the peer's last call. `by_acceptor` is the lowest bit of the peer's stream
    /// ids.
    pub(crate) fn encode(&self, last_sequence: &mut u64, by_acceptor: bool, uses_bulk: bool) -> Vec<u8> {
        // 1 to 13 are the known kinds.
        let kind = self.kind % 14;
        let is_bulk = uses_bulk && kind == 13;
        let head = match self.head {
            Head::None => Vec::new(),
            Head::Valid(number) if is_bulk => {
                let count = u32::from(self.payload);
                [&count.to_le_bytes()[..], &(count + (number >> 15)).to_le_bytes(), &[number as u8]].concat()
            }
            Head::Valid(number) => valid_head(kind, self.flags, number),
            Head::Raw(bytes) => bytes[..bytes.len().min(1000)].to_vec(),
        };
        let length = (head.len() + if is_bulk { 0 } else { usize::from(self.payload) }) as u32;
        let mut bytes = length.to_le_bytes().to_vec();
        bytes.extend([kind, self.flags]);
        bytes.extend((head.len() as u16).to_le_bytes());
        bytes.extend(self.stream_id(last_sequence, by_acceptor).to_le_bytes());
        bytes.extend(head);
        bytes.resize(bytes.len() + usize::from(self.payload), 5);
        bytes
    }

    /// Changes one byte in the payload of a quarter of the encoded frames, so that compressed ones become invalid.
    pub(crate) fn corrupt_payload(&self, encoded: &mut [u8]) {
        let head_len = usize::from(u16::from_le_bytes([encoded[6], encoded[7]]));
        let [value, at] = self.payload.to_be_bytes();
        if self.kind >= 192
            && let Some(byte) = encoded.get_mut(16 + head_len + usize::from(at))
        {
            *byte = value;
        }
    }

    fn stream_id(&self, last_sequence: &mut u64, by_acceptor: bool) -> u64 {
        let encode = |sequence: u64, slot: u8, by_acceptor: bool| {
            sequence << 24 | u64::from(slot % 10) << 1 | u64::from(by_acceptor)
        };
        match self.id {
            FrameId::Next { slot } => {
                *last_sequence += 1;
                encode(*last_sequence, slot, by_acceptor)
            }
            FrameId::Previous { age, slot } => {
                encode(last_sequence.saturating_sub((age % 10).into()), slot, by_acceptor)
            }
            FrameId::Outbound { sequence, slot } => encode((sequence % 20).into(), slot, !by_acceptor),
            FrameId::Arbitrary(bits) => bits,
        }
    }
}

/// Creates a valid head for a kind of frame. `number` determines the values of its fields.
fn valid_head(kind: u8, flags: u8, number: u32) -> Vec<u8> {
    let [a, b, c, d] = number.to_le_bytes();
    match kind {
        // CALL
        1 => {
            let mut head = vec![1; 8];
            head.extend((u64::from(number) << (number % 40)).to_le_bytes());
            head.extend([0; 4]);
            let has = |flag: u8| flags & flag != 0;
            head.extend([a].repeat(if has(2) { 16 } else { 0 }));
            head.extend([1].repeat(if has(16) { 25 } else { 0 }));
            head.extend(if has(32) { &b"\x01\0\x01\0k\x01\0v"[..] } else { &[] });
            head
        }
        // REPLY
        3 if number % 2 == 0 => vec![a / 2 % 3],
        // REPLY with a status, and RESET
        3 | 9 => vec![3, b, c, d, a, 0, 0, 0],
        _ => vec![a, b, c, d],
    }
}
