"""Plants changes in a small workspace, and checks that public_api.py reports exactly those that break programs."""

import tempfile
import unittest
from pathlib import Path
from typing import ClassVar

from public_api import Api, Package, format_api, parse_api, record, violations

FILES = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["client", "types"]\n',
    "types/Cargo.toml": '[package]\nname = "types"\nedition = "2024"\n',
    "client/Cargo.toml": """
        [package]
        name = "client"
        edition = "2024"
        [dependencies]
        types.path = "../types"
        [features]
        default = ["admin"]
        admin = []
    """,
    "types/src/lib.rs": """
        pub mod record { pub fn encode(_bytes: &[u8]) {} }
        pub struct Id(pub u64);
        pub enum KeyError { Empty }
        pub struct Internal { pub size: u8 }
    """,
    "client/src/lib.rs": """
        pub use types::Id;
        pub use types::record;
        mod private { #[derive(Clone)] pub struct Client(u8); }
        pub use private::Client;
        pub type Result<T> = std::result::Result<T, types::KeyError>;
        pub struct Options { pub ttl: u64 }
        pub struct Item { pub version: u64 }
        pub enum Mode { Shared }
        pub enum Outcome { Put { version: u64 } }
        #[non_exhaustive] pub struct Event { pub id: u32 }
        #[non_exhaustive] pub enum Kind { Put }
        impl Client {
            pub fn get(&self, key: &str) -> Result<Self> { loop {} }
            pub fn delete(&self) {}
            pub fn scan(&self, limit: u32) {}
            pub fn ring(&self) {}
        }
    """,
}


class PlantedChanges(unittest.TestCase):
    workspace: ClassVar[Path]
    released: ClassVar[Api]

    @classmethod
    def setUpClass(cls) -> None:
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        cls.workspace = Path(folder.name)
        cls.released = parse_api(format_api(record(cls.package({}))))

    @classmethod
    def package(cls, changes: dict[str, str]) -> Package:
        for old in changes:
            assert sum(text.count(old) for text in FILES.values()) == 1, old
        for name, text in FILES.items():
            for old, new in changes.items():
                text = text.replace(old, new)
            (cls.workspace / name).parent.mkdir(parents=True, exist_ok=True)
            (cls.workspace / name).write_text(text)
        return Package(cls.workspace, "client", cls.workspace / "target")

    def assert_reports(self, changes: dict[str, str], *expected: str) -> None:
        self.assertEqual(violations(self.released, self.package(changes)), sorted(expected))

    def test_compatible_changes_pass(self) -> None:
        self.assert_reports(
            {
                "mod private": "mod moved",
                "pub use private::Client;": "pub use moved::Client; pub use moved::Client as A; pub use types::KeyError;",
                "key: &str) -> Result<Self>": "name: &str) -> std::result::Result<Client, KeyError>",
                "pub fn delete": "pub fn touch(&self) {} pub fn delete",
                "pub id: u32": "pub id: u32, pub time: u64",
                "Kind { Put }": "Kind { Put, Delete } #[non_exhaustive] pub enum New { A } pub struct Opaque(u8);",
                "pub size: u8": "pub length: u8",
                "admin = []": "admin = []\nblocking = []",
            }
        )

    def test_open_types_are_frozen(self) -> None:
        self.assert_reports(
            {
                "pub ttl: u64": "pub ttl: u64, pub keep: bool",
                "{ Shared }": "{ Shared, Exclusive }",
                "pub struct Item": "#[non_exhaustive] pub struct Item",
                "Put { version: u64 }": "Put { version: u64, ttl: u64 }",
            },
            "no longer true: struct Options has exactly {ttl}",
            "no longer true: enum Mode has exactly {Shared}",
            "no longer true: struct Item has exactly {version}",
            "no longer true: variant Outcome::Put has exactly {version}",
        )

    def test_removed_functions_and_changed_types_are_reported(self) -> None:
        self.assert_reports(
            {"pub fn delete": "fn delete", "limit: u32": "limit: u64", "pub id: u32": "pub id: u64"},
            "no longer true: fn Client::delete(self: &Client)",
            "no longer true: fn Client::scan(self: &Client, u32)",
            "no longer true: field Event.id: u32",
        )

    def test_lost_traits_are_reported(self) -> None:
        self.assert_reports(
            {"#[derive(Clone)] pub struct Client(u8)": "pub struct Client(std::sync::mpsc::Receiver<u8>)"},
            "no longer true: impl Client: std::clone::Clone",
            "no longer true: impl Client: std::marker::Sync",
        )

    def test_a_removed_reexport_is_reported(self) -> None:
        self.assert_reports(
            {"pub use types::record;": ""},
            "no longer true: mod record",
            "no longer true: fn record::encode(&[u8])",
        )

    def test_breaks_in_other_crates_are_reported(self) -> None:
        self.assert_reports(
            {"bytes: &[u8]": "bytes: &str", "Id(pub u64)": "Id(pub u32)", "{ Empty }": "{ Empty, TooLong }"},
            "no longer true: fn record::encode(&[u8])",
            "no longer true: field Id.0: u64",
            "no longer true: enum ::types::KeyError has exactly {Empty}",
        )

    def test_new_open_types_are_reported(self) -> None:
        self.assert_reports(
            {"impl Client {": "pub struct A { pub a: u8 } pub enum B { X } impl Client { pub fn c(_: types::Internal) {}"},
            "needs #[non_exhaustive]: struct A",
            "needs #[non_exhaustive]: enum B",
            "needs #[non_exhaustive]: struct ::types::Internal",
        )

    def test_changed_features_are_reported(self) -> None:
        self.assert_reports(
            {'default = ["admin"]': "default = []", "admin = []": "x = []", "pub fn ring": '#[cfg(feature = "x")] pub fn ring'},
            "no longer true: feature admin",
            "no longer true: feature default enables admin",
            "no longer true with the features []: fn Client::ring(self: &Client)",
        )


if __name__ == "__main__":
    unittest.main()
