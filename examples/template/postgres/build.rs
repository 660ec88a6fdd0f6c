//! Replaces the project's build script, so that `DATABASE_URL` enables no tests here. They would
//! create databases on the developer's server.

#[expect(dead_code, reason = "it only has to compile")]
#[path = "../../../rpcnet-cli/template/postgres/build.rs"]
mod project;

fn main() {
    println!("cargo::rerun-if-changed=migrations");
    println!("cargo::rustc-check-cfg=cfg(has_database)");
}
