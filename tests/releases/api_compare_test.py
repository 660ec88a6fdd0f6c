"""Checks that the comparison reports breaks and accepts additions, with the installed rustdoc. The script `api` runs it."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from api_compare import Api

BREAKING = {
    "renamed_method": ("pub struct S; impl S { pub fn a(&self) {} }", "pub struct S; impl S { pub fn b(&self) {} }"),
    "receiver": ("pub struct S; impl S { pub fn a(&self) {} }", "pub struct S; impl S { pub fn a(&mut self) {} }"),
    "parameter": ("pub fn f(_: Vec<u8>) {}", "pub fn f(_: Vec<u16>) {}"),
    "result": ("pub fn f() {}", "pub fn f() -> u8 { 0 }"),
    "bound": ("pub fn f(_: impl Send) {}", "pub fn f(_: impl Send + Sync) {}"),
    "not_async": ("pub async fn f() {}", "pub fn f() {}"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}"),
    "not_clone": ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    "not_send": ("pub struct S(u8);", "pub struct S(*const u8);"),
    "not_dyn": ("pub trait T {}", "pub trait T { fn f<A>(&self) {} }"),
    "field_type": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u16 }"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    "variant": ("pub enum E { A }", "pub enum E { A, B }"),
    "variant_field": ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }"),
    "discriminant": ("pub enum E { A, B }", "pub enum E { B, A }"),
    "not_exhaustive": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    "required_method": ("pub trait T {}", "pub trait T { fn f(&self); }"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}"),
    "reexport": ("pub use std::time::Duration;", ""),
    "removed_deprecated": ("mod m { #[doc(hidden)] #[deprecated] pub fn f() {} } pub use m::*;", ""),
}

COMPATIBLE = {
    "addition": ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} }"),
    "deprecation": ("pub fn f(a: u8) {}", "#[doc(hidden)] #[deprecated] pub const fn f(b: u8) {}"),
    "alias": ("pub struct S {} pub fn f(_: S) {}", "pub struct A {} pub type S = A; pub fn f(_: A) {}"),
    "moved": ("pub struct S; pub fn f(_: S) {}", "mod m { pub struct S; } pub use m::S; pub fn f(_: m::S) {}"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "open_struct": ("#[non_exhaustive] pub struct S {}", "#[non_exhaustive] pub struct S { pub a: u8 }"),
    "provided_method": ("pub trait T {}", "pub trait T { fn f(&self) {} }"),
    "hidden_type": ("#[doc(hidden)] pub struct S; pub fn f(_: S) {}",) * 2,
    "removed_hidden": ("#[doc(hidden)] pub mod m { pub fn f() {} }", ""),
}


def describe(version, old=None):
    """Returns the API of a crate with one module per case."""
    source = "\n".join(f"pub mod {name} {{ {code[version]} }}" for name, code in (BREAKING | COMPATIBLE).items())
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "cases.rs").write_text(source)
        subprocess.run([os.environ["RUSTDOC"], "cases.rs", "--edition=2024", "--out-dir=."], cwd=folder, check=True)
        return Api([Path(folder, "cases.json")], old)


class Comparison(unittest.TestCase):
    def test_reports_exactly_the_breaking_changes(self):
        old = describe(0)
        broken = old.facts - describe(1, old).facts
        self.assertEqual({fact.split("::")[1] for fact in broken}, set(BREAKING))


if __name__ == "__main__":
    unittest.main()
