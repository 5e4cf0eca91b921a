//! redis.conf. Whatever a file holds, a further line that sets a password has its effect, or the file is refused.

use ringkv::cli::fuzzing::password_in_redis_conf;

/// Reads the input as a redis.conf.
pub fn check(input: &[u8]) {
    if may_name_a_path(input) {
        return;
    }
    std::hint::black_box(password_in_redis_conf(input).is_ok());
    // In UTF-16, the further line would have to be encoded in the same way.
    if input.contains(&0) || input.starts_with(b"\xFF\xFE") || input.starts_with(b"\xFE\xFF") {
        return;
    }
    if let Ok(password) = password_in_redis_conf(&[input, b"\nrequirepass guard\n"].concat()) {
        assert_eq!(password.as_deref(), Some("guard"));
    }
}

/// Whether there is a slash, also an escaped one. `include` would open any file of the machine.
fn may_name_a_path(input: &[u8]) -> bool {
    let text: Vec<u8> = input.iter().filter(|&&byte| byte != 0).map(u8::to_ascii_lowercase).collect();
    text.contains(&b'/') || text.windows(4).any(|window| window == b"\\x2f")
}
