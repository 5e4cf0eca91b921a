//! Compiles Lua 5.1 from the crate `lua-src`, with the string lookup of `src/c_api/string_lookup.h`.
//!
//! mlua's feature `vendored` compiles the same source, but takes no flags from the package that depends on it.
//! That feature is on all the same: with `external` in its place, no other crate of a program could ask for `vendored`.
//! The linker reads this crate before mlua and takes all of this copy, so it needs nothing of mlua's.

use std::{env, fs};

/// The path is relative to the package, since `CFLAGS` cannot hold one with spaces.
const HEADER_DIRECTORY: &str = "src/c_api";
const HEADER: &str = "string_lookup.h";
/// mlua's copy is on the search path too, so this one needs another name.
const LIBRARY: &str = "ringkv_lua";

fn main() {
    println!("cargo::rerun-if-changed={HEADER_DIRECTORY}/{HEADER}");
    println!("cargo::rerun-if-env-changed=CFLAGS");
    let mut flags = env::var_os("CFLAGS").unwrap_or_default();
    flags.push(format!(" -I{HEADER_DIRECTORY} -DLUA_USER_H=<{HEADER}>"));
    #[expect(unsafe_code, reason = "lua-src takes flags only from the environment")]
    // SAFETY: This process has no other thread.
    unsafe {
        env::set_var("CFLAGS", flags);
    }
    let lua = lua_src::Build::new().opt_level("2").build(lua_src::Lua51);
    let [built] = lua.libs() else { panic!("Lua should be one library, and is {:?}", lua.libs()) };
    let path_of = |library: &str| lua.lib_dir().join(format!("lib{library}.a"));
    fs::rename(path_of(built), path_of(LIBRARY)).expect("lua-src has written this library");
    println!("cargo::rustc-link-search=native={}", lua.lib_dir().display());
    println!("cargo::rustc-link-lib=static:+whole-archive={LIBRARY}");
}
