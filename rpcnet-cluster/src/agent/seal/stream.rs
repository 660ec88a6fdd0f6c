//! Encryption of streams. Detects frames that were changed, reordered, repeated, omitted, or sent back to their sender.

use std::sync::Arc;

use bytes::{Buf, BytesMut};

use super::key::{NONCE_BYTES, TAG_BYTES};
use super::{HEADER_BYTES, Key, KeySet, SEALED_MARKER, SealContext, classify_unsealed};
use crate::membership::DecodeError;

/// The length of the random salt of each direction.
pub(crate) const SALT_BYTES: usize = 16;
/// The maximum length of a frame's text. A node buffers at most one frame of a peer before it authenticates the peer.
pub(crate) const FRAME_BYTES_MAX: usize = 16 * 1024;

const PREAMBLE_BYTES: usize = HEADER_BYTES + SALT_BYTES;
const LENGTH_BYTES: usize = 2;
/// Set in the length of the last frame of each direction.
const LAST_FRAME_FLAG: u16 = 1 << 15;
/// The first byte of an unencrypted `rpcnet` connection.
const PLAINTEXT_FIRST_BYTE: u8 = b'R';

/// A header and a salt, which each direction starts with.
type Preamble = [u8; PREAMBLE_BYTES];

/// One end of an encrypted stream.
///
/// ```text
/// initiator                               responder
///   │ preamble, frame 0 ───────────────────▶│  checks the versions, the cluster, the key and the frame
///   │◀─────────────────── preamble, frame 0 │  authenticates the initiator's preamble too
///   │ frame 1 … last ──────────────────────▶│  authenticates the responder's preamble too
///   │◀──────────────────────── frame 1 … last
/// ```
///
/// The tag of a frame authenticates its direction, its position, both preambles, and whether it is the last frame. A recorded
/// stream is therefore rejected by every other session.
///
/// The initiator's first frame is an exception, because the initiator does not know the responder's preamble yet. An
/// attacker can replay this frame to another node, so it must contain nothing but a handshake.
///
/// The responder uses the initiator's key and not its own primary key. During a key rotation, the initiator can therefore
/// decrypt each response. The responder encrypts nothing before it has authenticated the initiator's first frame.
#[derive(Debug)]
pub(crate) struct SecureSession {
    context: SealContext,
    role: StreamRole,
    local_salt: [u8; SALT_BYTES],
    /// The key of the stream. The responder gets its id from the initiator's preamble.
    key: Option<Arc<Key>>,
    peer_preamble: Option<Preamble>,
    frames_sealed: u64,
    frames_opened: u64,
    /// The peer's last frame was decrypted.
    peer_finished: bool,
}

/// The role of an end: the initiator opened the stream, and the responder accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamRole {
    Initiator,
    Responder,
}

impl StreamRole {
    fn peer(self) -> Self {
        if self == Self::Initiator { Self::Responder } else { Self::Initiator }
    }

    /// Returns the text that is authenticated with each frame of this role.
    fn purpose(self) -> &'static str {
        match self {
            Self::Initiator => "rpcnet-cluster stream, asking",
            Self::Responder => "rpcnet-cluster stream, answering",
        }
    }
}

impl SecureSession {
    /// Creates the end that opened the stream. `salt` must be random and used only once.
    pub(crate) fn initiator(context: SealContext, key_set: &KeySet, salt: [u8; SALT_BYTES]) -> Self {
        Self::new(context, StreamRole::Initiator, salt, Some(Arc::clone(key_set.primary())))
    }

    /// Creates the encryption state of the accepting side. `salt` must be random and used only once.
    pub(crate) fn responder(context: SealContext, salt: [u8; SALT_BYTES]) -> Self {
        Self::new(context, StreamRole::Responder, salt, None)
    }

    fn new(
        context: SealContext,
        role: StreamRole,
        local_salt: [u8; SALT_BYTES],
        key: Option<Arc<Key>>,
    ) -> Self {
        Self {
            context,
            role,
            local_salt,
            key,
            peer_preamble: None,
            frames_sealed: 0,
            frames_opened: 0,
            peer_finished: false,
        }
    }

    /// Returns whether [`seal_frame`](Self::seal_frame) may be called.
    ///
    /// The initiator must receive the responder's preamble before its second frame. The responder must receive a valid frame
    /// before its first one.
    pub(crate) fn can_seal(&self) -> bool {
        match self.role {
            StreamRole::Initiator => self.frames_sealed == 0 || self.peer_preamble.is_some(),
            StreamRole::Responder => self.frames_opened > 0,
        }
    }

    /// Returns whether the peer's last frame was decrypted, so that the received data is complete.
    pub(crate) fn is_peer_finished(&self) -> bool {
        self.peer_finished
    }

    /// Encrypts `text`, which has at most [`FRAME_BYTES_MAX`] bytes, and appends the frame to `out`. The preamble precedes
    /// the first frame.
    pub(crate) fn seal_frame(&mut self, text: &[u8], last: bool, out: &mut BytesMut) {
        debug_assert!(self.can_seal(), "the session cannot encrypt yet");
        debug_assert!(text.len() <= FRAME_BYTES_MAX, "the text is longer than a frame");
        let Some(key) = self.key.clone() else { return };
        let preamble = self.local_preamble(&key);
        if self.frames_sealed == 0 {
            out.extend_from_slice(&preamble);
        }
        let length = (text.len() as u16 | if last { LAST_FRAME_FLAG } else { 0 }).to_be_bytes();
        out.extend_from_slice(&length);
        let text_offset = out.len();
        out.extend_from_slice(text);
        let peer_preamble =
            self.peer_preamble.filter(|_| !(self.role == StreamRole::Initiator && self.frames_sealed == 0));
        let associated = self.associated_data(self.role, &preamble, peer_preamble, length);
        let tag = key.seal(&frame_nonce(&preamble, self.frames_sealed), &associated, &mut out[text_offset..]);
        out.extend_from_slice(&tag);
        self.frames_sealed += 1;
    }

    /// Removes one frame from `input`, decrypts it, and appends its text to `text`. Returns `false` if the frame is not
    /// complete.
    ///
    /// # Errors
    ///
    /// Returns the reason if the stream cannot be decoded. The stream cannot be used afterwards.
    pub(crate) fn open_frame(
        &mut self,
        key_set: &KeySet,
        input: &mut BytesMut,
        text: &mut BytesMut,
    ) -> Result<bool, DecodeError> {
        let (Some(peer_preamble), Some(key)) = (self.read_peer_preamble(key_set, input)?, self.key.clone())
        else {
            return Ok(false);
        };
        let Some(&length) = input.first_chunk::<LENGTH_BYTES>() else { return Ok(false) };
        let (size, last) = (usize::from(u16::from_be_bytes(length) & !LAST_FRAME_FLAG), length[0] >> 7 == 1);
        if size > FRAME_BYTES_MAX || self.peer_finished {
            return Err(DecodeError::Malformed);
        }
        if input.len() < LENGTH_BYTES + size + TAG_BYTES {
            return Ok(false);
        }
        input.advance(LENGTH_BYTES);
        let mut frame = input.split_to(size + TAG_BYTES);
        let (sealed, tag) = frame.split_last_chunk_mut::<TAG_BYTES>().ok_or(DecodeError::Malformed)?;
        let local_preamble = (!(self.role == StreamRole::Responder && self.frames_opened == 0))
            .then(|| self.local_preamble(&key));
        let associated = self.associated_data(self.role.peer(), &peer_preamble, local_preamble, length);
        if !key.open(&frame_nonce(&peer_preamble, self.frames_opened), &associated, sealed, tag) {
            return Err(DecodeError::Forged);
        }
        text.extend_from_slice(sealed);
        self.frames_opened += 1;
        self.peer_finished = last;
        Ok(true)
    }

    /// Returns the preamble that a responder sends to an initiator with another configuration.
    ///
    /// The initiator compares it with its own configuration, and reports whether its key, cluster name or version is wrong.
    /// Returns `None` for errors with other causes, and for an initiator.
    pub(crate) fn rejection_preamble(
        &self,
        key_set: &KeySet,
        error: DecodeError,
    ) -> Option<[u8; PREAMBLE_BYTES]> {
        (self.role == StreamRole::Responder && error.is_configuration_error())
            .then(|| self.local_preamble(key_set.primary()))
    }

    /// Returns the peer's preamble, or `None` if it is not complete.
    fn read_peer_preamble(
        &mut self,
        key_set: &KeySet,
        input: &mut BytesMut,
    ) -> Result<Option<Preamble>, DecodeError> {
        if self.peer_preamble.is_some() {
            return Ok(self.peer_preamble);
        }
        match input.first() {
            Some(&SEALED_MARKER) | None => {}
            Some(&PLAINTEXT_FIRST_BYTE) => return Err(DecodeError::Plaintext),
            Some(&other) => return Err(classify_unsealed(other)),
        }
        let (Some(header), Some(&preamble)) = (input.first_chunk(), input.first_chunk()) else {
            return Ok(None);
        };
        let id = self.context.parse_header(header)?;
        let key = match self.role {
            StreamRole::Initiator => self.key.take().filter(|key| key.id() == id),
            StreamRole::Responder => key_set.find(id).cloned(),
        };
        self.key = Some(key.ok_or(DecodeError::UnknownKey)?);
        self.peer_preamble = Some(preamble);
        input.advance(PREAMBLE_BYTES);
        Ok(self.peer_preamble)
    }

    fn local_preamble(&self, key: &Key) -> Preamble {
        let mut preamble = [0; PREAMBLE_BYTES];
        let (header, salt) = preamble.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&self.context.header(key));
        salt.copy_from_slice(&self.local_salt);
        preamble
    }

    /// Returns the associated data of a frame. `receiver_preamble` is `None` for the initiator's first frame.
    fn associated_data(
        &self,
        sender: StreamRole,
        sender_preamble: &Preamble,
        receiver_preamble: Option<Preamble>,
        length: [u8; 2],
    ) -> Vec<u8> {
        let receiver_preamble = receiver_preamble.unwrap_or([0; PREAMBLE_BYTES]);
        self.context.associated_data(sender.purpose(), &[sender_preamble, &receiver_preamble, &length])
    }
}

/// Returns the nonce of a frame: the sender's salt and the number of the frame.
fn frame_nonce(preamble: &Preamble, frame: u64) -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    let (salt, counter) = nonce.split_at_mut(SALT_BYTES);
    salt.copy_from_slice(&preamble[HEADER_BYTES..]);
    counter.copy_from_slice(&frame.to_be_bytes());
    nonce
}
