//! Encodes and decodes the fields of a message.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::super::limits::INCARNATION_MAX;
use super::super::{Generation, Incarnation, NodeId};
use super::MessageError;

/// Appends encoded fields to a buffer.
#[derive(Debug)]
pub(crate) struct FieldWriter(Vec<u8>);

impl Default for FieldWriter {
    /// Reserves the space for a probe or a status update. An empty buffer would grow four times for each of them.
    fn default() -> Self {
        Self(Vec::with_capacity(112))
    }
}

impl FieldWriter {
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.append(&value.to_be_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.append(&value.to_be_bytes());
    }

    pub(crate) fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.u8(value as u8);
    }

    pub(crate) fn id(&mut self, id: NodeId) {
        self.append(&id.to_bytes());
    }

    /// Appends bytes without a length.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Appends bytes with their length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.append(bytes);
    }

    pub(crate) fn addr(&mut self, addr: Option<SocketAddr>) {
        match addr {
            None => self.u8(0),
            Some(addr) => {
                match addr.ip() {
                    IpAddr::V4(ip) => {
                        self.u8(4);
                        self.append(&ip.octets());
                    }
                    IpAddr::V6(ip) => {
                        self.u8(6);
                        self.append(&ip.octets());
                    }
                }
                self.u16(addr.port());
            }
        }
    }
}

/// Decodes fields from the start of a message. Each method returns an error if the message is too short or the value is
/// invalid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take_bytes(&mut self, count: usize) -> Result<&'a [u8], MessageError> {
        let (head, tail) = self.0.split_at_checked(count).ok_or(MessageError::Truncated)?;
        self.0 = tail;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], MessageError> {
        let (head, tail) = self.0.split_first_chunk().ok_or(MessageError::Truncated)?;
        self.0 = tail;
        Ok(*head)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, MessageError> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, MessageError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, MessageError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, MessageError> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, MessageError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                return Err(MessageError::InvalidField("integer"));
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(MessageError::InvalidField("integer"))
    }

    /// Decodes an integer and rejects values above `max`.
    pub(crate) fn varint_max(&mut self, max: u64, field: &'static str) -> Result<u64, MessageError> {
        let value = self.varint()?;
        if value > max { Err(MessageError::InvalidField(field)) } else { Ok(value) }
    }

    pub(crate) fn id(&mut self) -> Result<NodeId, MessageError> {
        self.array().map(NodeId::from_bytes)
    }

    pub(crate) fn generation(&mut self) -> Result<Generation, MessageError> {
        self.varint().map(Generation)
    }

    pub(crate) fn incarnation(&mut self) -> Result<Incarnation, MessageError> {
        self.varint_max(INCARNATION_MAX, "incarnation").map(Incarnation)
    }

    /// Decodes a length of at most `max` and as many bytes.
    pub(crate) fn bytes(&mut self, max: usize, field: &'static str) -> Result<&'a [u8], MessageError> {
        let length = self.varint_max(max as u64, field)? as usize;
        self.take_bytes(length)
    }

    pub(crate) fn text(&mut self, max: usize, field: &'static str) -> Result<&'a str, MessageError> {
        std::str::from_utf8(self.bytes(max, field)?).map_err(|_| MessageError::InvalidField(field))
    }

    pub(crate) fn addr(&mut self) -> Result<Option<SocketAddr>, MessageError> {
        let ip = match self.u8()? {
            0 => return Ok(None),
            4 => IpAddr::from(Ipv4Addr::from(self.array::<4>()?)),
            6 => IpAddr::from(Ipv6Addr::from(self.array::<16>()?)),
            _ => return Err(MessageError::InvalidField("address")),
        };
        Ok(Some(SocketAddr::new(ip, self.u16()?)))
    }
}
