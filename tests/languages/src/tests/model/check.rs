//! The check of versions sees the types that schemars describes.

use crate::samples::SamplesClient;
use rpcnet::{
    prelude::*,
    schema::{Report, Schema, check},
};

/// Declares a module with a service for these types, and its schema.
macro_rules! version {
    ($module:ident { $($item:item)* }) => {
        mod $module {
            use super::*;

            $(#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)] $item)*

            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            pub(super) struct Order {
                count: u32,
                #[serde(flatten)]
                discount: Option<Discount>,
            }

            #[rpc_trait(schemars)]
            pub(super) trait Orders {
                async fn place(&self, orders: Vec<Order>) -> rpcnet::Result<()>;
            }

            pub(super) fn changes_from_old() -> Report {
                check(&Schema::of::<old::OrdersClient>(), &Schema::of::<OrdersClient>())
            }
        }
    };
}

version!(old { #[serde(tag = "kind")] enum Discount { Percent { value: u8, valid_days: Option<u8> } } });
version!(added { #[serde(tag = "kind")] enum Discount { Percent { value: u8, valid_days: Option<u8> }, Coupon { code: String } } });
version!(aliased { #[serde(tag = "kind")] enum Discount { Percent { #[serde(alias = "value")] rate: u8, valid_days: Option<u8> } } });
version!(camel_case {
    #[serde(tag = "kind", rename_all_fields = "camelCase")] enum Discount { Percent { value: u8, valid_days: Option<u8> } }
});

#[test]
fn a_renamed_variant_is_breaking_if_another_one_can_accept_it() {
    macro_rules! schema {
        ($variant:ident) => {{
            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            #[serde(tag = "kind")]
            enum State {
                $variant,
                #[serde(other)]
                Unknown,
            }

            #[rpc_trait(schemars)]
            trait Orders {
                async fn set(&self, state: State) -> rpcnet::Result<()>;
            }
            Schema::of::<OrdersClient>()
        }};
    }

    let report = check(&schema!(Open), &schema!(Pending));
    assert!(report.is_breaking(), "{report}");
}

#[test]
fn a_value_that_another_variant_accepts_or_that_is_rounded_is_breaking() {
    macro_rules! schema {
        ($item:item) => {{
            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            $item

            #[rpc_trait(schemars)]
            trait Orders {
                async fn cancel(&self, target: Target) -> rpcnet::Result<()>;
            }
            Schema::from_json(&Schema::of::<OrdersClient>().to_json()).unwrap()
        }};
    }

    #[rustfmt::skip]
    let (old, extended, edits, numbers) = (
        schema!(#[serde(untagged)] enum Target { Full { id: u8, force: bool }, Id { id: u8 } }),
        schema!(#[serde(untagged)] enum Target { Full { id: u8, force: bool, note: Option<u8> }, Id { id: u8 } }),
        [
            schema!(#[serde(untagged)] enum Target { Full { id: u8, force: bool, reason: u8 }, Id { id: u8 } }),
            schema!(#[serde(untagged)] enum Target { Full { id: u8, #[serde(default)] force: bool }, Id { id: u8 } }),
            schema!(#[serde(untagged)] enum Target { Id { id: u8 }, Full { id: u8, force: bool } }),
            schema!(#[serde(untagged)] enum Target { Range { id: u8, to: u8 }, Full { id: u8, force: bool }, Id { id: u8 } }),
        ],
        [schema!(#[serde(tag = "kind")] enum Target { Id { id: u64 } }), schema!(#[serde(tag = "kind")] enum Target { Id { id: f64 } })],
    );

    #[rustfmt::skip]
    let (mixed, mixed_edits) = (
        schema!(#[serde(tag = "kind")] enum Target { Full { id: u8, force: bool }, #[serde(untagged)] Id { id: u8 } }),
        [
            schema!(#[serde(tag = "kind")] enum Target { Full { id: u8, force: bool, reason: u8 }, #[serde(untagged)] Id { id: u8 } }),
            schema!(#[serde(tag = "kind")] enum Target { Whole { id: u8, force: bool }, #[serde(untagged)] Id { id: u8 } }),
        ],
    );

    let reports = edits.iter().map(|new| check(&old, new)).chain([check(&numbers[0], &numbers[1])]);
    for report in reports.chain(mixed_edits.iter().map(|new| check(&mixed, new))) {
        assert!(report.is_breaking(), "{report}");
    }
    #[rustfmt::skip]
    let repeated = schema!(#[serde(untagged)] enum Target { Id(String), Number(Option<u8>), Name(String) });
    assert_eq!(check(&repeated, &repeated).changes, []);

    #[rustfmt::skip]
    let wider = schema!(#[serde(tag = "kind")] enum Target { Full { id: u8, force: bool }, #[serde(untagged)] Id { id: u16 } });
    assert!(!check(&mixed, &wider).is_breaking(), "{}", check(&mixed, &wider));
    assert!(!check(&old, &extended).is_breaking(), "{}", check(&old, &extended));
}

#[test]
fn a_new_variant_in_a_flattened_option_is_reported() {
    let report = added::changes_from_old();
    let descriptions: Vec<_> = report.changes.iter().map(|change| change.description.as_str()).collect();
    assert_eq!(descriptions, ["variant `Order::Coupon` added"]);
    assert!(!report.is_breaking() && report.unchecked.is_empty(), "{report}");
}

#[test]
fn only_a_lost_value_is_breaking_in_a_tagged_enum() {
    assert!(camel_case::changes_from_old().is_breaking());
    assert!(!aliased::changes_from_old().is_breaking());
}

#[test]
fn equal_versions_have_no_changes() {
    assert_eq!(old::changes_from_old(), Report::default());

    let samples = Schema::of::<SamplesClient>();
    assert_eq!(check(&samples, &Schema::from_json(&samples.to_json()).unwrap()).changes, []);
}
