//! The arguments and results of the service `Samples`.

#![expect(missing_docs, reason = "clients must work with and without doc comments")]

use std::collections::BTreeMap;

use bytes::Bytes;
use chrono::{DateTime, NaiveDate, Utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A line of an order.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    pub product: String,
    pub count: u32,
    /// The weight in kilograms.
    pub weight: f64,
    pub note: Option<String>,
}

/// An enum without content.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    Low,
    /// Ships on the same day.
    VeryHigh,
}

/// An externally tagged enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub enum Figure {
    Point,
    Circle(f64),
    Segment(i32, i32),
    Rectangle { width: u32, height: u32 },
    Huge(u128),
}

/// An internally tagged enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Event {
    Started,
    Uploaded { name: String, content: Bytes },
    Counted { total: u64, change: i64 },
    Ordered(Line),
}

/// An adjacently tagged enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "data")]
pub enum Command {
    Stop,
    Say(String),
    Move { x: i32, y: i32 },
    Write(Bytes),
    Seek(u64),
}

/// An untagged enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Lookup {
    Number(u64),
    Name(String),
    Range { first: u32, last: u32 },
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Audit {
    pub author: String,
    pub revision: u64,
}

/// A struct with a flattened struct.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Article {
    pub title: String,
    #[serde(flatten)]
    pub audit: Audit,
}

/// A struct with a flattened map.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Labels {
    pub name: String,
    #[serde(flatten)]
    pub others: BTreeMap<String, String>,
}

/// A recursive struct.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Category {
    pub name: String,
    pub children: Vec<Category>,
}

/// A recursive enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub enum Formula {
    Number(i32),
    Negate(Box<Formula>),
    Sum(Vec<Formula>),
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Integers {
    pub small: u8,
    pub unsigned: u64,
    pub signed: i64,
    pub wide: u128,
    pub wide_signed: i128,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Floats {
    pub single: f32,
    pub double: f64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Attachment {
    pub content: Bytes,
    pub preview: Option<Bytes>,
    pub checksum: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Maps {
    pub by_name: BTreeMap<String, f64>,
    pub by_number: BTreeMap<u32, String>,
    pub by_id: BTreeMap<i64, u64>,
    pub by_position: BTreeMap<(u8, i8), bool>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Options {
    pub limit: Option<u32>,
    pub line: Option<Line>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    #[serde(default)]
    pub retries: u8,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BookingId(pub Uuid);

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Booking {
    pub id: BookingId,
    pub day: NaiveDate,
    pub created_at: DateTime<Utc>,
}

/// A generic struct.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub next: Option<u32>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Renamed {
    pub first_name: String,
    #[serde(rename = "e-mail")]
    pub email: String,
    #[serde(rename = "2fa")]
    pub has_second_factor: bool,
}

/// The names of the fields are keywords in Python or TypeScript.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Keywords {
    pub class: String,
    pub from: u32,
    pub lambda: bool,
    pub function: String,
    pub r#type: String,
}

/// The error of `find`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub enum FindError {
    NotFound { id: u64 },
    Locked,
}
