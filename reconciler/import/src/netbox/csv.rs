//! The CSV that NetBox's list of IP addresses exports, as "Current view" or "All data", or in the
//! form that it imports.

use super::{Address, refused};
use rendezvip_types::failure::Failure;

/// The delimiters among which a user of NetBox chooses, and the tab of spreadsheets.
const DELIMITERS: [u8; 4] = *b",;|\t";

/// The titles of the column with the addresses: as the list shows it, and in the form that NetBox
/// imports.
const ADDRESS: [&str; 2] = ["ip address", "address"];
const ROLE: [&str; 1] = ["role"];
const STATUS: [&str; 1] = ["status"];

/// Maximum number of lines above the header. Spreadsheets have `sep=,` there, and people a title.
const MAX_ABOVE: usize = 20;

/// An empty cell of some versions.
const EMPTY: [&str; 3] = ["\u{2014}", "&mdash;", "None"];

/// The cells of all lines (RFC 4180). A quoted cell may have line breaks. Fails with the line of a
/// quote that is never closed.
fn rows(text: &str, delimiter: u8) -> Result<Vec<Vec<String>>, usize> {
    // The reader takes the rest of the file for an open cell, which then swallows this last row.
    const END: &str = "end";
    let text = format!("{text}\n{END}");
    let mut format = csv::ReaderBuilder::new();
    format.delimiter(delimiter).has_headers(false).flexible(true);
    let mut rows: Vec<_> = format.from_reader(text.as_bytes()).into_records().flatten().collect();
    let last = rows.pop().unwrap_or_default();
    if last.as_slice() != END {
        let open_cell = last.iter().next_back().unwrap_or_default();
        return Err(text.lines().count() - open_cell.matches('\n').count());
    }
    rows.retain(|row| !row.as_slice().trim().is_empty());
    Ok(rows.iter().map(|row| row.iter().map(str::to_owned).collect()).collect())
}

/// A title in lower case, with single spaces between its words.
fn title(cell: &str) -> String {
    cell.to_lowercase().replace('_', " ").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The number of lines above the header, and the delimiter. Of several lines that name the
/// addresses, the one with most cells counts.
fn find_header(text: &str) -> Option<(usize, u8)> {
    let mut header = None;
    let mut most_cells = 0;
    for (above, line) in text.lines().take(MAX_ABOVE + 1).enumerate() {
        for delimiter in DELIMITERS {
            let cells = rows(line, delimiter).unwrap_or_default().concat();
            let titles: Vec<String> =
                cells.iter().map(|cell| title(cell)).filter(|title| !title.is_empty()).collect();
            let names_addresses = titles.iter().any(|title| ADDRESS.contains(&title.as_str()));
            if names_addresses && titles.len() > most_cells {
                header = Some((above, delimiter));
                most_cells = titles.len();
            }
        }
    }
    header
}

/// The addresses of an export.
pub(crate) fn read(path: &str, text: &str) -> Result<Vec<Address>, Failure> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (above, delimiter) = find_header(&text).unwrap_or((0, b','));
    let table = text.splitn(above + 1, '\n').last().unwrap_or_default();
    // The rest of the file would be one cell, and its VIPs would leave the cluster.
    let unclosed = |line: usize| {
        refused(
            format!("{path}:{}: a quote is never closed", above + line),
            "close it, or export the list again",
        )
    };
    let mut rows = rows(table, delimiter).map_err(unclosed)?.into_iter();
    let header: Vec<String> =
        rows.next().unwrap_or_default().iter().map(|cell| title(cell)).collect();
    for (label, names) in [("IP Address", &ADDRESS[..]), ("Role", &ROLE), ("Status", &STATUS)] {
        if column(&header, names).is_none() {
            let help = "add the column to the list in NetBox, or choose *Export*, *All data*";
            return Err(refused(format!("{path} has no column `{label}`"), help));
        }
    }
    Ok(rows.map(|row| address(&header, &row)).collect())
}

/// The position of the first column that has one of these names.
fn column(header: &[String], names: &[&str]) -> Option<usize> {
    header.iter().position(|cell| names.contains(&cell.as_str()))
}

fn address(header: &[String], row: &[String]) -> Address {
    let cell = |names: &[&str]| match column(header, names).and_then(|at| row.get(at)) {
        Some(text) if !EMPTY.contains(&text.trim()) => text.trim().to_owned(),
        _ => String::new(),
    };
    // NetBox shows a VRF with its route distinguisher, and the table without one as `Global`.
    let vrf = cell(&["vrf"]);
    let vrf = if vrf.eq_ignore_ascii_case("Global") { String::new() } else { vrf };
    // The list has the names of tags. Their slugs differ by case and spaces.
    let tags = cell(&["tags"]);
    let tags = tags
        .split(',')
        .map(|tag| tag.trim().to_lowercase().replace(' ', "-"))
        .filter(|tag| !tag.is_empty());
    Address {
        address: cell(&ADDRESS),
        role: cell(&ROLE).to_lowercase(),
        status: cell(&STATUS).to_lowercase(),
        vrf,
        tenant: cell(&["tenant"]),
        dns_name: cell(&["dns name"]),
        description: cell(&["description"]),
        tags: tags.collect(),
        id: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_cells_have_any_sign() {
        let text = "a,\"b,\"\"c\"\"\nd\",\n\n,=x,y";
        assert_eq!(rows(text, b',').unwrap(), [vec!["a", "b,\"c\"\nd", ""], vec!["", "=x", "y"]]);
    }

    #[test]
    fn open_quote_names_its_line() {
        assert_eq!(rows("a,b\n\n\"c\nd\",\"e\nf\n", b','), Err(4));
    }
}
