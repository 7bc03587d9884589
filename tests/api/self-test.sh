#!/usr/bin/env bash
# Shows that the API check sees through re-exports: a toy crate is split into a workspace, and then broken.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
source tests/api/describe.sh
compare=$PWD/tests/api/compare.py
enter_scratch

# crate DIRECTORY NAME [MANIFEST LINE...] takes its source from stdin.
crate() {
    mkdir -p "$1"
    printf '%s\n' "package = { name = '$2', edition = '2024' }" "lib.path = 'lib.rs'" "${@:3}" >"$1/Cargo.toml"
    # Rustdoc spends most of its time on the impls of the standard library.
    cat <(echo '#![no_std]') - >"$1/lib.rs"
}

crate released purlin '[workspace]' <<'END'
pub mod types {
    pub struct Id { pub value: u32, _spare: u8 }
    impl Id { pub fn get(&self) {} pub fn set(&self) {} }
}
pub mod limits { pub const MAX: u8 = 1; pub const MIN: u8 = 0; }
pub mod client {
    pub struct Producer;
    impl From<Producer> for crate::types::Id { fn from(_: Producer) -> Self { todo!() } }
    impl From<&crate::types::Id> for Producer { fn from(_: &crate::types::Id) -> Self { Self } }
    pub fn connect(_: u16) {}
    pub mod admin { pub fn list() {} }
}
END
crate split/base purlin-base <<'END'
mod private {
    pub struct Id { pub value: u32, #[doc(hidden)] pub _spare: u8 }
    impl Id { pub fn get(&self) {} pub fn set(&self) {} #[doc(hidden)] pub fn raw(&self) {} }
    pub fn dial(_: u16) {}
}
pub use private::{Id, dial as open};
pub mod limits { pub const MAX: u8 = 1; pub const MIN: i64 = 0; }
pub fn internal() {}
END
crate split/client purlin-client "dependencies.purlin-base.path = '../base'" <<'END'
mod private {
    pub struct Producer;
    impl From<Producer> for crate::types::Id { fn from(_: Producer) -> Self { todo!() } }
    impl From<&crate::types::Id> for Producer { fn from(_: &crate::types::Id) -> Self { Self } }
    pub mod admin { pub fn list() {} }
}
pub use private::*;
pub use purlin_base::open as connect;
pub mod types { pub use purlin_base::Id; }
END
crate split purlin "dependencies = { purlin-base.path = 'base', purlin-client.path = 'client' }" '[workspace]' <<'END'
pub use purlin_client::types;
pub mod limits { pub use purlin_base::limits::*; pub const MIN: u8 = 0; }
pub mod client { pub use purlin_client::{Producer, admin, connect}; }
END

# edit SED_SCRIPT describes a changed copy of the workspace.
edit() {
    cp -rT split edited
    sed -i "$1" edited/lib.rs edited/*/lib.rs
    describe edited target docs -Dwarnings --offline
}
check() { python3 "$compare" check docs facts.xz; }
leaks() { python3 "$compare" leaks docs facts.xz added.txt; }

passes() { "$@" >output 2>&1 || fail "self-test: \`$*\` failed: $(<output)"; }

# reports TEXT COMMAND...
reports() {
    if "${@:2}" >output 2>&1 || ! grep -qF "$1" output; then fail "self-test: \`${*:2}\` missed \`$1\`: $(<output)"; fi
}

describe released target docs -Dwarnings --offline
python3 "$compare" record docs facts.xz
touch added.txt
edit ''
passes check
passes leaks
reports 'undocumented ::purlin::types::Id::get' python3 "$compare" undocumented docs
rm docs/purlin_base.json
reports 'unresolved purlin_base::Id' check

edit 's/pub fn list() {}//; /impl From<Producer>/d; s/u16/u64/; s/MAX: u8/MAX: i8/; s/pub fn set/#[doc(hidden)] &/
    s/pub use private::\*;/& pub use purlin_base::internal;/'
reports 'removed ::purlin::client::admin::list' check
reports '::purlin::types::Id (impl From)' check
reports 'changed ::purlin::client::connect' check
reports 'changed ::purlin::limits::MAX' check
reports 'removed ::purlin::types::Id::set' check
reports 'leaked ::purlin_client::internal' leaks

edit 's/pub fn dial/#[doc(hidden)] &/'
reports '::connect' check

edit 's/#.doc(hidden). pub fn raw/pub fn raw/; s/pub const MAX/pub const NEW: u8 = 2; &/'
passes check
reports 'leaked ::purlin::types::Id::raw' leaks
reports 'leaked ::purlin::limits::NEW' leaks
printf '%s\n' purlin::types::Id::raw 'purlin::limits::*' >added.txt
passes leaks

reports 'unresolved link' edit 's|^pub fn internal|/// See [Missing].\n&|'
echo "the API check passed its self-test"
