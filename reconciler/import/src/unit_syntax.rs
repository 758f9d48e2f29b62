//! Texts between double quotes in a systemd unit (systemd.syntax(7)).

/// The text with its specifiers, quotes and control characters escaped.
pub(crate) fn escaped(text: &str) -> String {
    let mut result = String::new();
    for sign in text.chars() {
        match sign {
            '%' => result += "%%",
            '"' | '\\' => result.extend(['\\', sign]),
            _ if sign.is_ascii_control() => result += &format!("\\x{:02x}", u32::from(sign)),
            _ => result.push(sign),
        }
    }
    result
}

/// Reverses [`escaped`].
pub(crate) fn unescaped(text: &str) -> Option<String> {
    let mut signs = text.chars();
    let mut result = String::new();
    while let Some(sign) = signs.next() {
        if !matches!(sign, '%' | '\\') {
            result.push(sign);
            continue;
        }
        match signs.next()? {
            'x' => {
                let digits: String = signs.by_ref().take(2).collect();
                result.push(u8::from_str_radix(&digits, 16).ok()?.into());
            }
            other => result.push(other),
        }
    }
    Some(result)
}
