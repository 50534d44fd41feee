//! Compiles Lua 5.1.5 from the source in the crate `lua-src`, with a few edits that are applied to a copy.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// A dependency only for its C source, which `find_source` locates.
use lua_src as _;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A file, a text that occurs in it once, and its replacement.
const EDITS: [(&str, &str, &str); 6] = [
    // Lua hashes at most 32 bytes of a string, so names that differ only in the others share one chain of its string table.
    // Above 64 KiB some bytes are still skipped: too few such strings fit into memory to form a long chain.
    ("lstring.c", "size_t step = (l>>5)+1;", "size_t step = (l>>16)+1; checktime(L, l);"),
    // An instruction that creates, compares or parses a long string can take milliseconds. It makes the count hook, which
    // checks the time limit, run before the next instruction.
    (
        "lstate.h",
        "#define G(L)",
        "#define checktime(L,bytes) ((bytes) >> 16 ? (void)((L)->hookcount = 1) : (void)0)\n#define G(L)",
    ),
    (
        "lvm.c",
        "return l_strcmp(rawtsvalue(l), rawtsvalue(r)) < 0;",
        "return checktime(L, tsvalue(l)->len), l_strcmp(rawtsvalue(l), rawtsvalue(r)) < 0;",
    ),
    (
        "lvm.c",
        "return l_strcmp(rawtsvalue(l), rawtsvalue(r)) <= 0;",
        "return checktime(L, tsvalue(l)->len), l_strcmp(rawtsvalue(l), rawtsvalue(r)) <= 0;",
    ),
    (
        "lvm.c",
        "const TValue *b, *c;",
        "const TValue *b, *c; if (ttisstring(rb)) checktime(L, tsvalue(rb)->len); \
         if (ttisstring(rc)) checktime(L, tsvalue(rc)->len);",
    ),
    (
        "lvm.h",
        "(((o) = luaV_tonumber(o,n)) != NULL))",
        "(ttisstring(o) ? checktime(L, tsvalue(o)->len) : (void)0, ((o) = luaV_tonumber(o,n)) != NULL))",
    ),
];

/// The epochs and write barriers of `src/journal.c`: a file, a text that occurs in it once, and what is inserted before it.
const JOURNAL_HOOKS: [(&str, &str, &str); 17] = [
    ("lobject.h", "TValue *v;  /* points to stack", "unsigned int epoch;"),
    ("lobject.h", "struct Table *metatable;\n  TValue *array;", "unsigned int epoch;"),
    ("lstate.h", "ptrdiff_t errfunc;", "unsigned int epoch;"),
    (
        "lstate.h",
        "struct lua_State *mainthread;",
        "unsigned int epoch; lu_byte haschanged, hasresumed; Table *journal;",
    ),
    ("lstate.h", "LUAI_FUNC lua_State *luaE_newthread", "#include \"journal.h\"\n"),
    ("lstate.c", "g->mainthread = L;", "L->epoch = g->epoch = g->haschanged = g->hasresumed = 0; g->journal = NULL;"),
    ("lstate.c", "preinit_state(L1, G(L));", "L1->epoch = G(L)->epoch;"),
    ("lfunc.c", "luaC_link(L, obj2gco(uv), LUA_TUPVAL);", "uv->epoch = G(L)->epoch;"),
    ("lfunc.c", "uv->tt = LUA_TUPVAL;", "uv->epoch = g->epoch;"),
    ("ltable.c", "luaC_link(L, obj2gco(t), LUA_TTABLE);", "t->epoch = G(L)->epoch;"),
    ("lvm.c", "TValue *oldval = luaH_set(L, h, key);", "luaJ_field(L, h, key);"),
    ("lvm.c", "setobj(L, uv->v, ra);", "luaJ_upvalue(L, uv);"),
    ("lapi.c", "setobj2t(L, luaH_set(L, hvalue(t), L->top-2), L->top-1);", "luaJ_field(L, hvalue(t), L->top-2);"),
    ("lapi.c", "setobj2t(L, luaH_setnum(L, hvalue(o), n), L->top-1);", "luaJ_element(L, hvalue(o), n);"),
    ("lapi.c", "hvalue(obj)->metatable = mt;", "luaJ_metatable(L, hvalue(obj));"),
    ("ldo.c", "luai_userstateresume(L, nargs);", "luaJ_resume(L);"),
    ("lbaselib.c", "base_open(L);", "extern void luaJ_register (lua_State *L); luaJ_register(L);"),
];

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let copy = out.join("lua");
    fs::create_dir_all(&copy)?;
    let mut sources = Vec::new();
    for entry in fs::read_dir(find_source(&out)?)? {
        let entry = entry?;
        let path = copy.join(entry.file_name());
        fs::write(&path, fs::read(entry.path())?)?;
        sources.extend(path.extension().is_some_and(|extension| extension == "c").then_some(path.clone()));
    }
    for name in ["journal.h", "journal.c"] {
        println!("cargo::rerun-if-changed=src/{name}");
        fs::copy(Path::new("src").join(name), copy.join(name))?;
    }
    sources.push(copy.join("journal.c"));
    sources.sort();
    let hooks = JOURNAL_HOOKS.map(|(file, place, hook)| (file, place, format!("{hook} {place}")));
    for (file, old, new) in EDITS.map(|(file, old, new)| (file, old, new.to_owned())).into_iter().chain(hooks) {
        let text = fs::read_to_string(copy.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("Lua's {file} must contain `{old}` once").into());
        }
        fs::write(copy.join(file), text.replace(old, &new))?;
    }
    let mut build = cc::Build::new();
    if env::var("OPT_LEVEL")? != "3" {
        build.opt_level(2);
    }
    // The linker meets this library before `mlua`, which calls it.
    build.link_lib_modifier("+whole-archive");
    build.files(sources).define("LUA_USE_POSIX", None).warnings(false).try_compile("lua5.1")?;
    Ok(())
}

/// The folder of Lua's source. `lua-src` does not export it, so Cargo is asked, offline, about a package with the same dependency.
fn find_source(out: &Path) -> Result<PathBuf> {
    let (probe, package) = (out.join("probe"), PathBuf::from(env::var("CARGO_MANIFEST_DIR")?));
    fs::create_dir_all(&probe)?;
    let manifest = "[workspace]\n[package]\nname = 'probe'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n[dependencies]\nlua-src = '551'\n";
    fs::write(probe.join("Cargo.toml"), manifest)?;
    fs::write(probe.join("Cargo.lock"), fs::read(package.join("../../../Cargo.lock"))?)?;
    ask_cargo(&probe).or_else(|_| {
        // A build without `--locked` may have downloaded other versions. Offline, Cargo chooses among those that it has.
        fs::remove_file(probe.join("Cargo.lock"))?;
        ask_cargo(&probe)
    })
}

fn ask_cargo(probe: &Path) -> Result<PathBuf> {
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--offline", "--format-version", "1", "--filter-platform", &env::var("HOST")?])
        .arg("--manifest-path")
        .arg(probe.join("Cargo.toml"))
        .output()?;
    let metadata = String::from_utf8(output.stdout)?;
    let manifests = metadata.split("\"manifest_path\":\"").skip(1).filter_map(|rest| rest.split('"').next());
    let found = manifests.map(|manifest| Path::new(manifest).with_file_name("lua-5.1.5")).find(|path| path.is_dir());
    Ok(found
        .ok_or_else(|| format!("cargo metadata did not name lua-src: {}", String::from_utf8_lossy(&output.stderr)))?)
}
