//! Compiles the project again after a new migration, and enables the tests that need a database.

fn main() {
    println!("cargo::rerun-if-changed=migrations");

    println!("cargo::rerun-if-env-changed=DATABASE_URL");
    println!("cargo::rustc-check-cfg=cfg(has_database)");
    if std::env::var_os("DATABASE_URL").is_some_and(|url| !url.is_empty()) {
        println!("cargo::rustc-cfg=has_database");
    }
}
