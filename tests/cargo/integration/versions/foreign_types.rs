//! Types of common crates pass through a call unchanged, between equal and between different versions.

use std::{collections::*, ffi::*, fmt::Debug, net::*, num::*, path::PathBuf, str::FromStr, time::*};

use rpcnet::{Codec, InProcessChannel, layer::AuthorizeLayer, prelude::*};
use serde::{Serialize, de::DeserializeOwned};

use super::SharedNames;

#[rpc_trait(name = <(T, Version)>::ECHO)]
trait Echo<T, Version> {
    async fn echo(&self, value: T, version: Version) -> Result<T, ()>;
}

impl<T: Send> Echo<T, u8> for () {
    async fn echo(&self, value: T, _version: u8) -> Result<T, ()> {
        Ok(value)
    }
}

fn server<T: Serialize + DeserializeOwned + Send + 'static>(codec: Codec) -> InProcessChannel {
    let assert_codec = AuthorizeLayer::new(move |request| {
        assert_eq!(request.codec(), codec);
        Ok(())
    });
    Server::builder().service(EchoServer::<_, T, u8>::new(())).layer(assert_codec).in_process().unwrap()
}

/// `codec` is the codec between equal versions.
async fn assert_unchanged<T: Serialize + DeserializeOwned + Clone + Debug + Send + 'static>(
    codec: Codec,
    value: T,
) {
    let same = EchoClient::new(server::<T>(codec)).echo(value.clone(), 1_u8).await;
    let other = EchoClient::new(server::<T>(Codec::Json)).echo(value.clone(), 2_u16).await;
    // Unlike `==`, the text shows a changed time zone, scale or order.
    assert_eq!(format!("{same:?} {other:?}"), format!("Ok({value:?}) Ok({value:?})"));
}

fn parse<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

#[tokio::test]
async fn types_of_chrono_and_time_are_unchanged() {
    let at: chrono::DateTime<chrono::FixedOffset> = parse("2024-02-29T23:59:59.123456789+05:30");
    let delta = chrono::TimeDelta::nanoseconds(-1);
    let values = (
        at,
        at.to_utc(),
        at.naive_utc(),
        at.date_naive(),
        at.time(),
        delta,
        chrono::Weekday::Sun,
        chrono::Month::May,
    );
    assert_unchanged(Codec::Bincode, values).await;
    let offset = time::UtcOffset::from_hms(-3, -30, 0).unwrap();
    let at = time::OffsetDateTime::from_unix_timestamp_nanos(1 << 60).unwrap().to_offset(offset);
    assert_unchanged(Codec::Bincode, (at, offset, at.date(), at.time(), at.month(), time::Duration::MIN))
        .await;
}

#[tokio::test]
async fn types_of_other_crates_are_unchanged() {
    let values = (
        Uuid::from_u128(u128::MAX - 1),
        parse::<url::Url>("https://example.com/a%20b?q=\"#top"),
        parse::<semver::Version>("1.2.3-rc.1+build"),
        parse::<semver::VersionReq>(">=1.2, <2"),
        Bytes::from_static(&[0, 255]),
        bytes::BytesMut::from("abcd"),
        indexmap::IndexMap::<_, _>::from([(9, 'z'), (1, 'a')]),
        indexmap::IndexSet::<_>::from([3, 1, 2]),
    );
    assert_unchanged(Codec::Bincode, values).await;
    let json = serde_json::json!({ "id": u64::MAX, "list": [null, -0.0, 1e300, "NaN"], "$float": "NaN" });
    let values = (
        parse::<rust_decimal::Decimal>("-7922816251426433759354395.0330"),
        json.as_object().cloned(),
        json,
        serde_json::Number::from(i64::MIN),
        serde_json::value::RawValue::from_string("[1, \"a\"]".to_owned()).unwrap(),
    );
    assert_unchanged(Codec::Json, values).await;
}

#[tokio::test]
async fn types_of_the_standard_library_are_unchanged() {
    let values = (
        (parse::<IpAddr>("::ffff:1.2.3.4"), parse::<SocketAddr>("[::1]:80"), Ipv4Addr::BROADCAST),
        (Duration::MAX, UNIX_EPOCH + Duration::from_nanos(1 << 60)),
        (PathBuf::from("a/../ü"), CString::from(c"text")),
        (NonZeroI128::MIN, Wrapping(u128::MAX), 1..=2, Bound::Excluded(f32::NAN)),
        (HashMap::from([((1, true), ())]), BTreeSet::from([Some(None::<u8>)]), VecDeque::from(['\0'])),
    );
    // `OsString` has a variant for Windows, of which no sample can be created on other systems.
    assert_unchanged(Codec::Json, OsString::from("name")).await;
    assert_unchanged(Codec::Bincode, values).await;
}
