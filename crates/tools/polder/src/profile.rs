//! Profiles: the addresses of a cluster and the files with which to log in there. `polder profile` manages the stored ones.
//!
//! ```text
//!   $XDG_CONFIG_HOME/polder/      by default ~/.config/polder
//!     current-profile             a name
//!     profiles/NAME/profile.toml  paths in it are relative to its folder
//! ```

use crate::admin::{Failure, Output};
use crate::cert::{create_dir, write_failure, write_public};
use crate::cli::{ConnectionSettings, HttpAddress, ProfileArgs, ProfileCommand};
use crate::table::{row, table_or};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server::config::{expand_home, lookalike_remedy, read_text};
use std::fs;
use std::path::{Path, PathBuf};
use tls::issue::{Existing, write_file};

/// A profile's file within its folder.
const FILE: &str = "profile.toml";
const CURRENT: &str = "current-profile";

/// The file. Its keys are the names of the flags.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProfileFile {
    http: Addresses,
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    login: Option<String>,
    login_password_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "`http` is an address in quotes, or a list of them")]
enum Addresses {
    One(String),
    Many(Vec<String>),
}

/// Runs the command.
pub fn run(args: &ProfileArgs) -> Result<Output, Failure> {
    let store = Store::open().ok_or_else(|| Failure::usage("neither HOME nor XDG_CONFIG_HOME is set"))?;
    Ok(match &args.command {
        ProfileCommand::Add { name, from, make_current, force, settings } => {
            store.add(name, from.as_deref(), settings, *force)?;
            if *make_current {
                store.choose(name)?
            } else {
                Output::done(format!("Stored. Pass --profile {name}, or run `polder profile use {name}`.\n"))
            }
        }
        ProfileCommand::List => store.list()?,
        ProfileCommand::Use { name: Some(name), .. } => store.choose(name)?,
        ProfileCommand::Use { name: None, .. } => {
            store.choose_none()?;
            Output::done("Commands use no profile.\n")
        }
        ProfileCommand::Remove { name } => {
            let dir = store.existing(name)?;
            if store.current()?.as_ref() == Some(name) {
                store.choose_none()?;
            }
            fs::remove_dir_all(&dir).map_err(|e| Failure::failed(format!("{}: {e}", dir.display())))?;
            Output::done(format!("Profile {name} is removed.\n"))
        }
    })
}

/// The stored profile of this name, or else the one at this path.
pub fn load(name_or_path: &str) -> Result<ConnectionSettings, Failure> {
    let Some(store) = Store::open().filter(|_| is_name(name_or_path)) else {
        return read(&with_home(Path::new(name_or_path))?);
    };
    match store.existing(name_or_path) {
        Ok(dir) => read_stored(name_or_path, &dir),
        Err(_) if Path::new(name_or_path).exists() => read(Path::new(name_or_path)),
        Err(failure) => Err(failure),
    }
}

/// The profile that `polder profile use` chose.
pub fn load_current() -> Result<Option<ConnectionSettings>, Failure> {
    let Some(store) = Store::open() else { return Ok(None) };
    store.current()?.map(|name| read_stored(&name, &store.existing(&name)?)).transpose()
}

fn read_stored(name: &str, dir: &Path) -> Result<ConnectionSettings, Failure> {
    Ok(ConnectionSettings { origin: Some(name.to_owned()), ..read(dir)? })
}

/// Writes the profile of root into a folder that holds root's certificate and the CA's.
pub fn write_for_root(dir: &Path, http: Vec<HttpAddress>) -> Result<(), Failure> {
    let tls::ClientOptions { ca, cert, key } = crate::cert::root_options(Path::new(""));
    write(dir, &ConnectionSettings { http, cacert: ca, cert, key, ..ConnectionSettings::default() })
}

/// Stores a profile in the store at `store`, and makes it the current one unless another is.
pub fn make_current(store: &Path, name: &str, settings: &ConnectionSettings) -> Result<(), Failure> {
    let store = Store(store.to_owned());
    let dir = store.dir(name)?;
    create_dir(&dir)?;
    write(&dir, settings)?;
    if store.current()?.is_none() {
        store.choose(name)?;
    }
    Ok(())
}

fn write(dir: &Path, settings: &ConnectionSettings) -> Result<(), Failure> {
    let ConnectionSettings { http, cacert, cert, key, login, password_file, token_file, origin: _ } = settings.clone();
    let http = Addresses::Many(http.iter().map(HttpAddress::to_string).collect());
    let file = ProfileFile { http, cacert, cert, key, login, login_password_file: password_file, token_file };
    let text = toml::to_string(&file).map_err(|e| Failure::usage(format!("the profile cannot be stored: {e}")))?;
    write_public(
        &dir.join(FILE),
        &format!("# A profile for `polder --profile`. Paths are relative to this file.\n{text}"),
    )
}

/// Reads a profile's file, or the one in a folder.
pub fn read(path: &Path) -> Result<ConnectionSettings, Failure> {
    let path = if path.is_dir() { path.join(FILE) } else { path.to_owned() };
    let wrong = |why: &str| Failure::usage(format!("profile {}: {why}", path.display()));
    let text = read_text(&path).map_err(|why| wrong(&why))?;
    // The parser's own display quotes the line, which may hold a secret that does not belong there.
    let file: ProfileFile = toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let number = before.matches('\n').count();
        let line = text.lines().nth(number).unwrap_or_default();
        let fence = || line.starts_with("```").then(|| "remove the Markdown code fence".to_owned());
        let cause = line.chars().find_map(lookalike_remedy).or_else(fence);
        wrong(&format!("line {}: {}", number + 1, cause.as_deref().unwrap_or(error.message().trim())))
    })?;
    let addresses = match file.http {
        Addresses::One(list) => list.split(',').map(str::to_owned).collect(),
        Addresses::Many(list) if list.is_empty() => return Err(wrong("`http` names no node")),
        Addresses::Many(list) => list,
    };
    let http = addresses.iter().map(|text| HttpAddress::parse(text)).collect::<Result<_, _>>();
    let dir = path.parent().unwrap_or(Path::new(""));
    let resolve = |file: Option<PathBuf>| match file {
        Some(file) if file.as_os_str().is_empty() => Err(wrong("a path is empty; name a file, or remove the line")),
        file => file.map(|file| Ok(dir.join(with_home(&file)?))).transpose(),
    };
    Ok(ConnectionSettings {
        http: http.map_err(|why| wrong(&format!("`http` is not an address: {why}")))?,
        cacert: resolve(file.cacert)?,
        cert: resolve(file.cert)?,
        key: resolve(file.key)?,
        login: file.login,
        password_file: resolve(file.login_password_file)?,
        token_file: resolve(file.token_file)?,
        origin: Some(path.display().to_string()),
    })
}

fn with_home(path: &Path) -> Result<PathBuf, Failure> {
    let home = std::env::var_os("HOME");
    expand_home(path, home.as_deref().map(Path::new)).map_err(|why| Failure::usage(format!("{} {why}", path.display())))
}

fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
}

/// The user's stored profiles.
struct Store(PathBuf);

impl Store {
    fn open() -> Option<Store> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
        Some(Store(base.join("polder")))
    }

    fn dir(&self, name: &str) -> Result<PathBuf, Failure> {
        if !is_name(name) {
            return Err(Failure::usage(format!("{name:?} is not a valid profile name: use letters, digits, - and _")));
        }
        Ok(self.0.join("profiles").join(name))
    }

    fn existing(&self, name: &str) -> Result<PathBuf, Failure> {
        Some(self.dir(name)?).filter(|dir| dir.join(FILE).exists()).ok_or_else(|| {
            let hint = "`polder profile list` shows the stored ones, and `polder profile use` chooses one";
            Failure::usage(format!("there is no profile {name}\n    {hint}"))
        })
    }

    fn current(&self) -> Result<Option<String>, Failure> {
        let path = self.0.join(CURRENT);
        if !path.exists() {
            return Ok(None);
        }
        let text = read_text(&path).map_err(|why| Failure::usage(format!("{} {why}", path.display())))?;
        Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    fn choose(&self, name: &str) -> Result<Output, Failure> {
        let addresses = addresses(&read(&self.existing(name)?)?).join(", ");
        write_public(&self.0.join(CURRENT), &format!("{name}\n"))?;
        Ok(Output::done(format!("Commands now go to {name}: {addresses}\n")))
    }

    fn choose_none(&self) -> Result<(), Failure> {
        let path = self.0.join(CURRENT);
        match fs::remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                Err(Failure::failed(format!("{}: {e}", path.display())))
            }
            _ => Ok(()),
        }
    }

    /// The certificates of `from` are copied, so that its folder can be put away. Other files stay where they are, and may be renewed there.
    fn add(&self, name: &str, from: Option<&Path>, flags: &ConnectionSettings, force: bool) -> Result<(), Failure> {
        let dir = self.dir(name)?;
        if dir.join(FILE).exists() && !force {
            return Err(Failure::usage(format!("there is a profile {name} already\n    --force replaces it")));
        }
        let mut settings = flags.clone().over(from.map(read).transpose()?.unwrap_or_default());
        if settings.http.is_empty() {
            return Err(Failure::usage("a profile needs an address: pass --http, or a profile's folder"));
        }
        settings.key = settings.tls_options().key;
        if settings.cacert.is_some() || settings.cert.is_some() {
            settings.tls_options().config()?;
        }
        create_dir(&dir)?;
        for (path, copy_as) in [
            (&mut settings.cacert, flags.cacert.is_none().then_some("ca.crt")),
            (&mut settings.cert, flags.cert.is_none().then_some("client.crt")),
            (&mut settings.key, (flags.cert.is_none() && flags.key.is_none()).then_some("client.key")),
            (&mut settings.password_file, None),
            (&mut settings.token_file, None),
        ] {
            let Some(path) = path else { continue };
            let unreadable = |why: String| Failure::usage(format!("{} {why}", path.display()));
            *path = match copy_as {
                Some(file) => {
                    let text = read_text(path).map_err(unreadable)?;
                    write_file(&dir.join(file), &text, 0o600, Existing::Replace).map_err(write_failure)?;
                    file.into()
                }
                None => std::path::absolute(&*path).map_err(|e| unreadable(e.to_string()))?,
            };
        }
        write(&dir, &settings)
    }

    fn list(&self) -> Result<Output, Failure> {
        let entries = fs::read_dir(self.0.join("profiles")).into_iter().flatten().flatten();
        let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        let current = self.current()?;
        let (mut rows, mut list) = (vec![row([&"", &"profile", &"login", &"addresses"])], Vec::<Value>::new());
        for (name, dir) in names.iter().filter_map(|name| Some((name, self.existing(name).ok()?))) {
            let is_current = current.as_ref() == Some(name);
            let (login, http) = read(&dir).map_or_else(|e| (e.message, Vec::new()), |p| (login(&p), addresses(&p)));
            rows.push(row([&if is_current { "*" } else { "" }, name, &login, &http.join(",")]));
            list.push(json!({ "name": name, "current": is_current, "login": login, "http": http }));
        }
        let text = table_or(&rows, "There are no profiles. `polder profile add` stores one.");
        Ok(Output { text, json: json!({ "profiles": list }) })
    }
}

fn addresses(profile: &ConnectionSettings) -> Vec<String> {
    profile.http.iter().map(HttpAddress::to_string).collect()
}

fn login(profile: &ConnectionSettings) -> String {
    match (&profile.login, &profile.token_file, &profile.cert) {
        (Some(user), ..) => format!("{user} (password)"),
        (_, Some(_), _) => "token".to_owned(),
        (_, _, Some(cert)) => match crate::cert::read_certificates(cert).as_deref() {
            Ok([(leaf, _), ..]) => format!("{} (certificate)", leaf.common_name),
            _ => "unreadable certificate".to_owned(),
        },
        _ => "none".to_owned(),
    }
}
