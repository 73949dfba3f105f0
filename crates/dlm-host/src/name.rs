//! Checks the name of a lockspace, and computes its numeric id.

/// Whether a lockspace may have this name. It becomes a part of keys and of paths.
#[must_use]
pub fn is_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.:_".contains(&byte))
}

/// The number by which the kernels know a lockspace. It is never 0 or [`u32::MAX`], which have other meanings.
#[must_use]
pub fn id(space: &str) -> u32 {
    crc32fast::hash(space.as_bytes()).clamp(1, u32::MAX - 1)
}

#[cfg(test)]
mod tests {
    #[test]
    fn hosts_with_other_versions_rely_on_the_id() {
        assert_eq!(super::id("123456789"), 0xcbf4_3926);
    }
}
