//! `docs/reference/api.md`: the operations and schemas of `docs/openapi.json`. A test of the admin
//! crate keeps that file current.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use evenkeel_tests::common::manual::{GeneratedPage, repository_path, table_row};
use serde_json::Value;

const PAGE: GeneratedPage =
    GeneratedPage { file: "api.md", title: "Admin API reference", source: "docs/openapi.json" };

const AUTHENTICATION: &str = r#"## Address and authentication

The API listens on `admin.bind`, by default `127.0.0.1:9900`. On loopback and on a Unix socket, a
token is optional; any other address requires one:

```toml
[admin]
bind = "0.0.0.0:9900"
token = { file = "token" }
```

Send it as a bearer token. The [commands](commands.md) read it from `EVENKEEL_ADMIN_TOKEN`.

```sh
curl -H "Authorization: Bearer $(cat token)" http://127.0.0.1:9900/api/v1/status
```

The API does not use TLS, so expose it only to a trusted network. Its
[OpenAPI document](../openapi.json) is also served at `/api/v1/openapi.json`.

## Who may change what

`admin.token` allows everything. `admin.read_token` allows only the first row below, which includes the history, but
neither `explain` nor the configuration of the process, a site or a route, since these may contain credentials.
A route without a `name` is labelled by its conditions. If such a label [may have a credential](telemetry.md#secrets-in-plans-and-logs),
the token gets 403 until that route has a name. It does see the body of a `respond`, the URL of a `redirect`, and
[what earlier releases have recorded](upgrade-notes.md#090). Its responses have `evenkeel-access: read-only`. Without a token, the local user who has opened the connection counts:

| Request | Who may send it |
|---|---|
| Status, metrics, `explain` | Every user |
| A change | Every user; with `admin.group`, only root, the user of the process and that group |
| A change that adds a file, folder, unix socket or variable, or edits `[admin]`, `[docker]`, `[kubernetes]` or the keys beside a secret | Root and the user of the process |
| A change to a configuration file outside of its sites, listeners and pools, except for `accept_terms` with the first public site | Root and the user of the process |
| Reading or replacing a configuration file that not every user can read | Root and the user of the process |
| Exporting or revoking a certificate | Root and the user of the process |
| A change that adds a program | Nobody: write it in the file with an editor |

Dry runs and rollbacks count as changes. Any change can redirect traffic or remove a guard, also from
a folder that is already served, so set `admin.group` on a shared machine. The Debian package sets it
to `evenkeel-admin`. Its members are those in the user database, whatever groups their process has.

A request through an HTTP proxy or one of Evenkeel's listeners has no user. Over TCP, the user is
found in `/proc`; on macOS, on FreeBSD and in a chroot, use a unix socket or a token.
"#;

/// An error response that at least this many operations share is described only once.
const MIN_COMMON_ERROR_USES: usize = 10;

struct Operation<'a> {
    /// The method and path.
    name: String,
    spec: &'a Value,
}

/// The status and description of an error response.
type ErrorResponse<'a> = (&'a str, &'a str);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// The members of an object, sorted whether or not `serde_json` is built to preserve their order.
fn members(object: &Value) -> BTreeMap<&str, &Value> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value)).collect()
}

fn schema_link(name: &str) -> String {
    format!("[{name}](#{}-schema)", name.to_lowercase())
}

fn type_name(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return schema_link(reference.rsplit('/').next().unwrap());
    }
    if let Some(value) = schema.get("const") {
        return format!("`{value}`");
    }
    let any_of = schema.get("anyOf").unwrap_or(&schema["oneOf"]);
    let alternatives: Vec<String> = match (any_of, &schema["enum"], &schema["type"]) {
        (Value::Array(schemas), ..) => schemas.iter().map(type_name).collect(),
        (_, Value::Array(values), _) => values.iter().map(|value| format!("`{value}`")).collect(),
        (.., Value::Array(kinds)) => kinds.iter().map(|kind| kind_name(kind, schema)).collect(),
        (.., kind) => vec![kind_name(kind, schema)],
    };
    alternatives.join(" or ")
}

/// The name of one of the JSON types that a schema allows.
fn kind_name(kind: &Value, schema: &Value) -> String {
    let values = &schema["additionalProperties"];
    match kind.as_str() {
        Some("array") => format!("array of {}", type_name(&schema["items"])),
        Some("object") if values.is_object() => format!("map of {}", type_name(values)),
        Some(kind) => kind.to_owned(),
        None => {
            let is_combined = schema.get("allOf").is_some();
            assert!(!is_combined, "this kind of schema cannot be printed yet: {schema}");
            "any value".to_owned()
        }
    }
}

/// The description of a field. That of an optional reference is in one of its alternatives.
fn description(schema: &Value) -> String {
    let mut candidates = std::iter::once(schema).chain(items(&schema["oneOf"]));
    let found = candidates.find_map(|schema| schema["description"].as_str()).unwrap_or_default();
    if schema["deprecated"] == true && !found.contains("Deprecated") {
        format!("Deprecated. {found}")
    } else {
        found.to_owned()
    }
}

/// The types of a request's or response's body.
fn body_types(message: &Value) -> String {
    let types = members(&message["content"]).into_iter().map(|(media_type, content)| {
        let name = type_name(&content["schema"]);
        if media_type == "application/json" { name } else { format!("{name} (`{media_type}`)") }
    });
    types.collect::<Vec<_>>().join(" or ")
}

/// The list item for a parameter or a field. `notes` follow its type.
fn member_line(name: &str, schema: &Value, notes: &[(bool, &str)], description: &str) -> String {
    let mut kind = type_name(schema);
    for (_, note) in notes.iter().filter(|(applies, _)| *applies) {
        write!(kind, ", {note}").unwrap();
    }
    list_item(&format!("`{name}` ({kind})"), description)
}

fn list_item(subject: &str, description: &str) -> String {
    let words: Vec<&str> = description.split_whitespace().collect();
    if words.is_empty() {
        format!("* {subject}\n")
    } else {
        format!("* {subject}: {}\n", words.join(" "))
    }
}

fn common_errors<'a>(operations: &[Operation<'a>]) -> Vec<ErrorResponse<'a>> {
    let mut uses = BTreeMap::<ErrorResponse<'a>, usize>::new();
    for operation in operations {
        for (status, response) in members(&operation.spec["responses"]) {
            *uses.entry((status, text(&response["description"]))).or_default() += 1;
        }
    }
    uses.retain(|(status, _), count| *status >= "400" && *count >= MIN_COMMON_ERROR_USES);
    uses.into_keys().collect()
}

fn write_operation(page: &mut String, operation: &Operation<'_>, common: &[ErrorResponse<'_>]) {
    let spec = operation.spec;
    writeln!(page, "\n### `{}`", operation.name).unwrap();
    for paragraph in ["summary", "description"].iter().filter_map(|key| spec[key].as_str()) {
        writeln!(page, "\n{paragraph}").unwrap();
    }
    if spec["deprecated"] == true {
        *page += "\nThis operation is deprecated.\n";
    }
    if !items(&spec["parameters"]).is_empty() {
        *page += "\nParameters:\n\n";
    }
    for parameter in items(&spec["parameters"]) {
        let is_required = parameter["required"] == true && parameter["in"] != "path";
        let notes = [(parameter["in"] == "header", "header"), (is_required, "required")];
        let name = text(&parameter["name"]);
        *page += &member_line(name, &parameter["schema"], &notes, &description(parameter));
    }
    if let Some(body) = spec.get("requestBody") {
        let line = format!("Request body: {}. {}", body_types(body), description(body));
        writeln!(page, "\n{}", line.trim_end()).unwrap();
    }
    *page += "\nResponses:\n\n";
    let mut common_statuses = Vec::new();
    for (status, response) in members(&spec["responses"]) {
        let mut meaning = description(response);
        if common.contains(&(status, meaning.as_str())) {
            common_statuses.push(status);
            continue;
        }
        for header in members(&response["headers"]).keys() {
            write!(meaning, " Has the header `{header}`.").unwrap();
        }
        let body = body_types(response);
        let is_plain = body.is_empty() || body == schema_link("ErrorBody");
        let subject = if is_plain { status.to_owned() } else { format!("{status} ({body})") };
        *page += &list_item(&subject, meaning.trim_start_matches("Success."));
    }
    if !common_statuses.is_empty() {
        *page += &list_item("[Common errors](#common-errors)", &common_statuses.join(", "));
    }
}

fn write_schema(page: &mut String, name: &str, schema: &Value) {
    writeln!(page, "\n### {name} schema").unwrap();
    if let Some(description) = schema["description"].as_str() {
        writeln!(page, "\n{description}").unwrap();
    }
    let fields = members(&schema["properties"]);
    if fields.is_empty() {
        writeln!(page, "\nType: {}.", type_name(schema)).unwrap();
        return;
    }
    page.push('\n');
    for (name, field) in fields {
        let is_required = items(&schema["required"]).iter().any(|required| required == name);
        *page += &member_line(name, field, &[(!is_required, "optional")], &description(field));
    }
}

#[test]
fn the_reference_has_every_operation_and_schema() {
    let document = fs::read_to_string(repository_path("docs/openapi.json")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    let mut operations = Vec::new();
    for (path, methods) in members(&document["paths"]) {
        for (method, spec) in members(methods) {
            operations.push(Operation { name: format!("{} {path}", method.to_uppercase()), spec });
        }
    }
    assert!(operations.len() > 40, "only {} operations were found", operations.len());

    let mut page = format!("{}\n\n{AUTHENTICATION}", text(&document["info"]["description"]));
    page += "\nBelow, a parameter is an optional part of the query, unless the path names it or a note says otherwise.\n";
    page += "\n## Common errors\n\n| Status | Description |\n|---|---|\n";
    let common = common_errors(&operations);
    for (status, description) in &common {
        page += &table_row(&[status, description]);
    }
    for tag in items(&document["tags"]) {
        writeln!(page, "\n## {}", text(&tag["description"])).unwrap();
        let has_tag = |operation: &mut Operation<'_>| operation.spec["tags"][0] == tag["name"];
        for operation in operations.extract_if(.., has_tag) {
            write_operation(&mut page, &operation, &common);
        }
    }
    let untagged: Vec<&str> = operations.iter().map(|operation| operation.name.as_str()).collect();
    assert_eq!(untagged, [""; 0], "these operations have no declared tag");
    page += "\n## Schemas\n";
    for (name, schema) in members(&document["components"]["schemas"]) {
        write_schema(&mut page, name, schema);
    }
    PAGE.assert_current(&page);
}
