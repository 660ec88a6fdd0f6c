# The recipes that run tests share their build with `just verify quick`.
incremental := "CARGO_INCREMENTAL=1"

# Runs the gate, or some stages: `just verify lints book`, or `just verify changed` for those that a change needs. Changes no files.
verify *stages:
    bash .ci/run {{stages}}

# Runs all stages outside of the gate. Needs root, an idle machine and several hours.
verify-long:
    bash .ci/run long

# Formats the code and applies the automatic fixes of clippy.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Runs the tests that need only Rust.
test:
    {{incremental}} cargo test --workspace

# Compares the Markdown files with the code: includes, links, defaults, errors and metrics.
docs:
    {{incremental}} cargo test --workspace --test repository docs::

# Tests the HTTP port and deploy/ with real tools, for example `just operations test_curl.py`. Without arguments, runs all files.
operations *files:
    cargo build --package rpcnet-examples --features compute,cluster --bin compute --bin cluster
    tests/processes/operations/run {{files}}

# Updates the expected compiler messages, the snapshots of generated code, the copies of code in Markdown, and the plots. Review the diff.
bless:
    TRYBUILD=overwrite cargo test --package rpcnet-ui-tests
    BLESS=1 cargo test --package rpcnet-macros
    BLESS=1 cargo test --package rpcnet-guide --lib changing
    BLESS=1 {{incremental}} cargo test --workspace --test repository -- docs::includes docs::plots

# Builds the book in book/book.
book:
    mdbook build book

# Follows the tutorial of the book in an empty folder, with the packaged crates. Takes about 3 minutes of CPU time.
tutorial:
    bash .ci/run tutorial

# Runs the micro-benchmarks whose names contain one of the arguments, for example `just micro pick`. Without arguments, runs all.
micro *parts:
    cargo bench --package rpcnet-bench --features micro --bench micro -- {{parts}}
