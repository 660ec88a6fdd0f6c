# The recipes that run tests share their build with `just verify quick`.
incremental := "CARGO_INCREMENTAL=1"

# Runs all checks of the CI, or some stages, for example `just verify lints book`. Changes no files.
verify *stages:
    bash .ci/run {{stages}}

# Runs the checks that are too long for each commit: network namespaces, 20 000 seeds, benchmarks. Needs root and an idle machine.
verify-long:
    bash .ci/run long

# Formats the code and applies the automatic fixes of clippy.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Runs the tests.
test:
    {{incremental}} cargo test --workspace

# Compares the Markdown files with the code: includes, links, defaults, errors and metrics.
docs:
    {{incremental}} cargo test --workspace --test docs

# Tests the HTTP port and deploy/ with real tools, for example `just operations test_curl.py`. Without arguments, runs all files.
operations *files:
    cargo build --package rpcnet-examples --features compute,cluster --bin compute --bin cluster
    tests/processes/operations/run {{files}}

# Updates the expected compiler messages, the snapshots of generated code, and the copies of code in Markdown. Review the diff.
bless:
    TRYBUILD=overwrite cargo test --package rpcnet-ui-tests
    BLESS=1 cargo test --package rpcnet-macros
    BLESS=1 cargo test --package rpcnet-guide --lib changing
    BLESS=1 {{incremental}} cargo test --workspace --test docs includes

# Builds the book in book/book.
book:
    mdbook build book

# Follows the tutorial of the book in an empty folder, with the packaged crates. Takes about 3 minutes of CPU time.
tutorial:
    bash .ci/run tutorial

# Runs the micro-benchmarks whose names contain one of the arguments, for example `just micro pick`. Without arguments, runs all.
micro *parts:
    cargo bench --package rpcnet-bench --features micro --bench micro -- {{parts}}
