//! `rpcnet schema check` fails for a type that it cannot check, and names the order of a deployment.

use std::process::Command;

use rpcnet::{prelude::*, schema::Schema};
use serde::{Deserialize, Serialize};

macro_rules! version {
    ($module:ident, $($field:ident)?) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Order {
                cents: u64,
                $($field: Option<u64>,)?
            }

            #[derive(Serialize, Deserialize)]
            #[serde(tag = "type")]
            pub(super) enum Receipt {
                Paid(Order),
            }

            #[rpc_trait]
            pub(super) trait Till {
                async fn charge(&self, order: Order) -> rpcnet::Result<()>;
            }

            #[rpc_trait]
            pub(super) trait Receipts {
                async fn last(&self) -> rpcnet::Result<Receipt>;
            }
        }
    };
}

version!(plain,);
version!(discount, discount);
version!(rebate, rebate);

/// Returns the exit status and the output.
fn check(options: &[&str], old: &Schema, new: &Schema) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let files = [("old.json", old), ("new.json", new)].map(|(name, schema)| {
        let path = folder.path().join(name);
        std::fs::write(&path, schema.to_json()).unwrap();
        path
    });

    let mut command = Command::new(env!("CARGO_BIN_EXE_rpcnet"));
    let output = command.args(["schema", "check"]).args(options).args(files).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn a_type_that_cannot_be_checked_fails_unless_its_location_is_allowed() {
    let (old, new) = (Schema::of::<discount::ReceiptsClient>(), Schema::of::<rebate::ReceiptsClient>());

    let (status, output) = check(&[], &old, &new);
    assert_eq!(status, 1, "the renamed field loses its value:\n{output}");
    assert!(output.contains("--allow-unchecked 'Receipts/last result'"), "{output}");

    assert_eq!(check(&["--strict"], &old, &new).0, 1);
    assert_eq!(check(&["--allow-unchecked", "Receipts/first result"], &old, &new).0, 1);
    assert_eq!(check(&["--allow-unchecked", "Receipts/last result"], &old, &new).0, 0);
    assert_eq!(check(&["--strict", "--allow-unchecked", "Receipts/last result"], &old, &new).0, 0);
}

#[test]
fn workers_go_first_to_add_a_field_and_clients_to_remove_one() {
    let (without, with) = (Schema::of::<plain::TillClient>(), Schema::of::<discount::TillClient>());

    let (status, output) = check(&["--strict"], &without, &with);
    assert!(status == 0 && output.contains("order: upgrade the workers first"), "{output}");

    let (status, output) = check(&[], &with, &without);
    assert!(status == 0 && output.contains("order: upgrade the clients first"), "{output}");
}

#[test]
fn a_renamed_optional_field_of_an_argument_fails_calls_in_both_orders() {
    let (status, output) =
        check(&[], &Schema::of::<discount::TillClient>(), &Schema::of::<rebate::TillClient>());

    let effects = "    old client, new server: calls fail for some values\n    new client, old server: calls fail for some values\n";
    assert!(status == 1 && output.contains(effects), "{output}");
    assert!(!output.contains("lost") && !output.contains("ignored"), "{output}");
}

#[test]
fn two_changes_that_need_opposite_orders_fail() {
    #[derive(Serialize, Deserialize)]
    struct Order {
        cents: u64,
        #[serde(default)]
        note: String,
    }
    #[rpc_trait]
    trait Till {
        async fn charge(&self, order: Order) -> rpcnet::Result<()>;
    }

    let old = Schema::of::<TillClient>();
    assert_eq!(check(&[], &old, &Schema::of::<plain::TillClient>()).0, 0);

    let (status, output) = check(&[], &old, &Schema::of::<discount::TillClient>());
    assert!(status == 1 && output.contains("deploy the two changes separately"), "{output}");
}
