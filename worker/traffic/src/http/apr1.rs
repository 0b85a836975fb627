//! Checks passwords against Apache's MD5 hashes (`$apr1$`). Pure.
//!
//! The algorithm is weak, but it is the default of `htpasswd`, and most labels for Traefik contain such hashes.

use aws_lc_rs::constant_time::verify_slices_are_equal;

pub const PREFIX: &str = "$apr1$";
/// The limit of `htpasswd`. Longer passwords are wrong, because the time of a check grows with the length.
const PASSWORD_BYTES_MAX: usize = 256;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The bytes of the digest in the order of their encoding, which starts with the lowest bits.
const ENCODING_ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];

pub fn verify(password: &[u8], hash: &str) -> bool {
    hash.strip_prefix(PREFIX).and_then(|rest| rest.split_once('$')).is_some_and(|(salt, expected)| {
        password.len() <= PASSWORD_BYTES_MAX
            && verify_slices_are_equal(&encode(digest(password, salt.as_bytes())), expected.as_bytes())
                .is_ok()
    })
}

fn digest(password: &[u8], salt: &[u8]) -> [u8; 16] {
    let inner = md5_of([password, salt, password]);
    let filler = password.chunks(inner.len()).map(|chunk| &inner[..chunk.len()]);
    let bits = (0..usize::BITS).map(|shift| password.len() >> shift).take_while(|rest| *rest > 0);
    let bits = bits.map(|rest| if rest % 2 == 1 { &[0][..] } else { &password[..1] });
    let first = md5_of([password, PREFIX.as_bytes(), salt].into_iter().chain(filler).chain(bits));
    (0..1_000).fold(first, |last, round| {
        let (start, end) = if round % 2 == 1 { (password, &last[..]) } else { (&last[..], password) };
        let salt = if round % 3 == 0 { &[] } else { salt };
        md5_of([start, salt, if round % 7 == 0 { &[] } else { password }, end])
    })
}

fn md5_of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 16] {
    let mut context = md5::Context::new();
    parts.into_iter().for_each(|part| context.consume(part));
    context.finalize().0
}

fn encode(digest: [u8; 16]) -> Vec<u8> {
    let bits = u128::from_le_bytes(ENCODING_ORDER.map(|index| digest[index]));
    (0..u128::BITS).step_by(6).map(|shift| ALPHABET[(bits >> shift) as usize % 64]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_openssl_match_only_their_password() {
        let cases = [
            ("test", "$apr1$saltsalt$NBMPZFGR7yazCdGvlWJji1"),
            ("", "$apr1$a$lsAcX0kKaMIVmrCtUuk5b0"),
            ("sixteen letters!", "$apr1$x/y.z$ah90Q9CGQRS9H4F4JBjyY0"),
            ("a long password with ü, and more than 32 bytes", "$apr1$12345678$rOmIqn0b0iHwtt/i8U8H/0"),
        ];
        for (password, hash) in cases {
            assert!(verify(password.as_bytes(), hash), "{password}");
            assert!(!verify(format!("{password}x").as_bytes(), hash), "{password}");
        }
        assert!(["", "$apr1$", "$apr1$$"].iter().all(|hash| !verify(b"", hash)));
    }
}
