//! The CRC-64 of Redis: Jones' polynomial, reflected, starting from zero.

const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

const TABLE: [u64; 256] = {
    let mut table = [0; 256];
    let mut i = 0;
    while i < 256 {
        let mut crc = i as u64;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 { crc >> 1 ^ POLYNOMIAL } else { crc >> 1 };
            bit += 1;
        }
        table[i] = crc;
        i += 1;
    }
    table
};

/// `SLICES[n][byte]` is the checksum of `byte` followed by `n` zeros. It lets eight bytes be processed at once.
static SLICES: [[u64; 256]; 8] = {
    let mut slices = [TABLE; 8];
    let mut i = 256;
    while i < 8 * 256 {
        let previous = slices[i / 256 - 1][i % 256];
        slices[i / 256][i % 256] = TABLE[previous as u8 as usize] ^ previous >> 8;
        i += 1;
    }
    slices
};

/// Extends the checksum `before` by `bytes`. The checksum of no bytes is zero.
#[must_use]
pub fn crc64(before: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let crc = words.iter().fold(before, |crc, word| {
        let [a, b, c, d, e, f, g, h] = (crc ^ u64::from_le_bytes(*word)).to_le_bytes();
        let low = SLICES[7][a as usize] ^ SLICES[6][b as usize] ^ SLICES[5][c as usize] ^ SLICES[4][d as usize];
        low ^ SLICES[3][e as usize] ^ SLICES[2][f as usize] ^ SLICES[1][g as usize] ^ SLICES[0][h as usize]
    });
    rest.iter().fold(crc, |crc, byte| TABLE[(crc as u8 ^ byte) as usize] ^ crc >> 8)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_check_value_is_that_of_redis() {
        assert_eq!(super::crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }
}
