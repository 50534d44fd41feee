//! Labels of master keys, which tell the versions of one key apart.

/// Separates the name from the version in a label.
pub const VERSION_MARK: &str = "@v";

/// The label of the master key `name` as it wrapped this data key, such as `vault:transit/polder@v2`.
#[must_use]
pub fn key_label(name: &str, wrapped: &[u8]) -> String {
    let version = || std::str::from_utf8(wrapped).ok()?.strip_prefix("vault:v")?.split_once(':')?.0.parse::<u32>().ok();
    version().map_or_else(|| name.to_owned(), |version| format!("{name}{VERSION_MARK}{version}"))
}
