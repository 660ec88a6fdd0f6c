//! Checks that each store URL that a reader can copy has room for ordinary traffic.

use rpcnet::{CacheLimits, workspace::StoreUrl};
use rpcnet_tests::repository::{assert_no_violations, files_with_extensions};

#[test]
fn each_store_url_has_room_for_200_calls_of_1_kb_per_second() {
    let files = files_with_extensions(&["md", "yaml", "yml"]);
    let words = files.iter().flat_map(|file| file.text.split([' ', '\n', '\'', '"', '`']));
    let words = words.map(|word| word.trim_start_matches("RPCNET_STORE="));
    let urls = Vec::from_iter(
        words.filter(|word| word.starts_with("memory?") || word.starts_with("red") && word.contains(":/")),
    );
    assert!(urls.len() >= 8, "{urls:?}");

    let too_small = urls.into_iter().filter(|url| {
        let mut limits = CacheLimits::default();
        StoreUrl::new(url).set_limits(&mut limits).unwrap();

        // One caller, below the fill of the alert.
        let calls = 200.0 * limits.window.as_secs_f64() / 0.95;
        let share = f64::from(limits.caller_percent.min(100)) / 100.0;
        calls > limits.entries_max as f64 * share.min(0.8) || calls * 1024.0 > limits.bytes_max as f64 * share
    });
    assert_no_violations("store URLs with too little room", too_small.map(str::to_owned));
}
