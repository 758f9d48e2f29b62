//! The JSON of NetBox's API: `GET /api/ipam/ip-addresses/`.

use serde_json::Value;

use super::{Address, refused};
use rendezvip_types::failure::Failure;

const HELP: &str = "name the answer of `GET /api/ipam/ip-addresses/?limit=0`, or the CSV that the \
    list of IP addresses exports";

/// A text, or that of an object such as `{"value": "vip", "label": "VIP"}` or
/// `{"id": 3, "name": "red"}`.
fn text<'v>(value: &'v Value, key: &str) -> &'v str {
    let value = &value[key];
    let parts = [value, &value["value"], &value["name"], &value["display"]];
    parts.into_iter().find_map(Value::as_str).unwrap_or_default().trim()
}

/// A file's information about the other pages of its export.
#[derive(Debug, Default)]
pub(crate) struct Paging {
    /// The number of addresses in all pages.
    pub count: Option<usize>,
    /// NetBox pages by cursor (`?start=`). It then sends `null` as `count` and as `previous`.
    pub by_cursor: bool,
    /// Another page follows.
    pub has_next: bool,
}

/// The addresses of a page or of a plain list.
pub(crate) fn read(path: &str, content: &str) -> Result<(Vec<Address>, Paging), Failure> {
    let value: Value = serde_json::from_str(content)
        .map_err(|error| refused(format!("{path} is not valid JSON: {error}"), HELP))?;
    let items = value.as_array().or(value["results"].as_array());
    let items = items.ok_or_else(|| refused(format!("{path} has no `results`"), HELP))?;
    let paging = Paging {
        count: value["count"].as_u64().and_then(|count| usize::try_from(count).ok()),
        by_cursor: value.get("count").is_some_and(Value::is_null),
        has_next: value["next"].is_string(),
    };
    let addresses = items.iter().map(|item| address(path, item)).collect::<Result<_, _>>()?;
    Ok((addresses, paging))
}

fn address(path: &str, item: &Value) -> Result<Address, Failure> {
    // The short form of the API has neither role nor status.
    if item["address"].as_str().is_none() || item.get("role").is_none() {
        let message = format!("{path} has an entry without `address` or `role`");
        return Err(refused(message, "ask for whole IP addresses, without `brief` and `fields`"));
    }
    let tags = item["tags"].as_array().map(Vec::as_slice).unwrap_or_default();
    let tag =
        |tag: &Value| tag.as_str().or(tag["slug"].as_str()).unwrap_or_default().to_lowercase();
    Ok(Address {
        address: text(item, "address").to_owned(),
        role: text(item, "role").to_lowercase(),
        status: text(item, "status").to_lowercase(),
        vrf: text(item, "vrf").to_owned(),
        tenant: text(item, "tenant").to_owned(),
        dns_name: text(item, "dns_name").to_owned(),
        description: text(item, "description").to_owned(),
        tags: tags.iter().map(tag).collect(),
        id: item["id"].as_u64().unwrap_or_default(),
    })
}
