//! Adds, changes and removes a whole site in a configuration's text.

use evenkeel_config::edit::{EditError, EmptiedTable, Surroundings, WrittenSite, apply_patch};
use serde_json::{Map, Value as Json};
use toml_edit::{InlineTable, Value};

use super::{editor, write_with_targets};

/// Appends a site with these keys.
///
/// # Errors
/// The text is not TOML, it has this site already, or a list has a null.
pub fn add_site(text: &str, header: &str, keys: &Map<String, Json>) -> Result<String, EditError> {
    let path = ["site".into(), header.into()];
    if editor::read(text, &path)?.is_some() {
        return Err(EditError::RouteExists(header.to_owned()));
    }

    let mut site = InlineTable::new();
    write_patched(&mut site, &Map::new(), keys, Surroundings::default())?;
    editor::write(text, &path, Some(site))
}

/// Changes a site by a merge patch (RFC 7396), except that a table goes with its last key. Other
/// keys and their comments are kept.
///
/// # Errors
/// The text is not TOML, it has no such site, or a list has a null.
pub fn patch_site(
    text: &str,
    header: &str,
    patch: &Map<String, Json>,
    surroundings: Surroundings<'_>,
) -> Result<String, EditError> {
    let path = ["site".into(), header.into()];
    let mut site =
        editor::read(text, &path)?.ok_or_else(|| EditError::NoSite(header.to_owned()))?;

    let written =
        WrittenSite::by_header(text, header).ok_or_else(|| EditError::NoSite(header.to_owned()))?;

    write_patched(&mut site, &written.keys, patch, surroundings)?;
    write_with_targets(text, &path, site)
}

/// Removes a site with its routes, and the comments directly above it.
///
/// # Errors
/// The text is not TOML, or has no such site.
pub fn remove_site(text: &str, header: &str) -> Result<String, EditError> {
    let path = ["site".into(), header.into()];
    editor::read(text, &path)?.ok_or_else(|| EditError::NoSite(header.to_owned()))?;
    editor::write(text, &path, None)
}

/// `old` has the same keys as `site`.
fn write_patched(
    site: &mut InlineTable,
    old: &Map<String, Json>,
    patch: &Map<String, Json>,
    surroundings: Surroundings<'_>,
) -> Result<(), EditError> {
    let mut new = old.clone();
    apply_patch(&mut new, patch, EmptiedTable::Remove);
    surroundings.keep_checks(old, &mut new);

    write_changes(site, old, &new)
}

/// Leaves the values that have not changed as they are written.
fn write_changes(
    table: &mut InlineTable,
    old: &Map<String, Json>,
    new: &Map<String, Json>,
) -> Result<(), EditError> {
    table.retain(|name, _| new.contains_key(name));

    for (name, wanted) in new.iter().filter(|(name, wanted)| old.get(*name) != Some(wanted)) {
        let value = match (table.get(name), old.get(name), wanted) {
            (Some(Value::InlineTable(known)), Some(Json::Object(old)), Json::Object(new)) => {
                let mut known = known.clone();
                write_changes(&mut known, old, new)?;
                known.into()
            }
            (replaced, _, Json::Object(new)) if !new.is_empty() => new_table(replaced, new)?.into(),
            _ => value_of(wanted).ok_or_else(|| EditError::NoValue(name.clone()))?,
        };

        match table.get_mut(name) {
            Some(known) => *known = value,
            None => drop(table.insert(name, value)),
        }
    }
    Ok(())
}

/// A new table has dotted keys, as in the manual. One that expands a short form stays on its line, and
/// keeps that text as it is written.
fn new_table(replaced: Option<&Value>, keys: &Map<String, Json>) -> Result<InlineTable, EditError> {
    let mut table = InlineTable::new();
    write_changes(&mut table, &Map::new(), keys)?;

    let mut is_expanded = false;
    if let Some(short @ Value::String(_)) = replaced {
        for (_, value) in table.iter_mut().filter(|(_, value)| value.as_str() == short.as_str()) {
            value.clone_from(short);
            is_expanded = true;
        }
    }

    table.set_dotted(!is_expanded);
    Ok(table)
}

/// `None` if it has a null, which TOML cannot express.
fn value_of(json: &Json) -> Option<Value> {
    Some(match json {
        Json::Null => return None,
        Json::Bool(flag) => Value::from(*flag),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::from(integer),
            None => Value::from(number.as_f64()?),
        },
        Json::String(text) => Value::from(text),
        Json::Array(list) => Value::Array(list.iter().map(value_of).collect::<Option<_>>()?),
        Json::Object(members) => {
            let mut table = InlineTable::new();
            for (name, member) in members {
                table.insert(name, value_of(member)?);
            }
            Value::InlineTable(table)
        }
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_config::edit::Excerpt;
    use serde_json::json;

    use super::*;

    const FILE: &str = r#"# All sites.

# The shop.
[site."shop.test"] # since May
files.root = "public" # built by CI
allow = [
  "10.0.0.0/8", # office
  "10.9.0.0/16", # lab
]
files.index = "home.html"

[[site."shop.test".route]]
when.path = "/api/**"
targets = ["${API}"]

# The wiki.
[site."wiki.test"]
targets = ["127.0.0.1:1"]
"#;

    fn patched(text: &str, patch: &Json) -> Result<String, EditError> {
        patch_site(
            text,
            "shop.test",
            patch.as_object().unwrap(),
            Surroundings { files: &[text], outer: &[] },
        )
    }

    #[test]
    fn a_patch_keeps_comments_and_other_keys() {
        let patch = json!({
            "files": {"root": "dist"},
            "allow": ["10.0.0.0/8", "::1"],
            "basic_auth": {"users": "staff"},
            "redirect": {"to": null},
        });
        let expected = FILE
            .replace("public", "dist")
            .replace("10.9.0.0/16", "::1")
            .replace("home.html\"\n", "home.html\"\nbasic_auth.users = \"staff\"\n");
        assert_eq!(patched(FILE, &patch).unwrap(), expected);
        assert_eq!(patched(FILE, &json!({})).unwrap(), FILE);
    }

    #[test]
    fn lists_get_their_new_order_and_tables_go_with_their_last_key() {
        let text = "[site.'shop.test']\ndeny = ['a', 'b'] # bots\nfiles = { root = 'x' }\n";
        let patch = json!({"deny": ["b", "a"], "files": {"root": null}});
        let expected = "[site.'shop.test']\ndeny = [\"b\", 'a'] # bots\n";
        assert_eq!(patched(text, &patch).unwrap(), expected);

        let error = patched(text, &json!({"deny": [null]})).unwrap_err();
        assert_eq!(error, EditError::NoValue("deny".to_owned()));
    }

    #[test]
    fn a_changed_entry_keeps_its_own_comment_and_a_short_form_its_meaning() {
        let text = "[site.'shop.test']\nhealth = '/up'\nroute = [\n{ a = 1 }, # one\n{ a = 2, b = 1 }, # two\n]";
        let patch = json!({"health": {"rise": 1}, "route": [{"a": 2, "b": 3}]});
        let expected = text
            .replace("'/up'", "{ check = \"http\", path = '/up', rise = 1 }")
            .replace("{ a = 1 }, # one\n", "")
            .replace("b = 1", "b = 3");
        assert_eq!(patched(text, &patch).unwrap(), expected);
    }

    #[test]
    fn a_removed_site_takes_only_its_own_comments() {
        let wiki = &FILE[FILE.find("# The wiki").unwrap()..];
        assert_eq!(remove_site(FILE, "shop.test").unwrap(), format!("# All sites.\n\n{wiki}"));
        assert_eq!(remove_site(wiki, "wiki.test").unwrap(), "");

        let inline = "[site]\n'a.test' = { php = true }\n'b.test'.php = true\n";
        assert_eq!(remove_site(inline, "a.test").unwrap(), "[site]\n'b.test'.php = true\n");
        assert!(matches!(remove_site(FILE, "a.test"), Err(EditError::NoSite(_))));
    }

    #[test]
    fn adding_and_removing_a_site_restores_the_file() {
        let keys = json!({"respond": {"body": "\"\n[admin]"}});
        let added = add_site(FILE, "http://a.test", keys.as_object().unwrap()).unwrap();

        assert!(added.starts_with(&format!("{FILE}\n[site.\"http://a.test\"]\nrespond.body = ")));
        assert!(editor::read(&added, &["admin".into()]).unwrap().is_none());
        assert_eq!(remove_site(&added, "http://a.test").unwrap(), FILE);
    }

    #[test]
    fn an_edit_of_an_excerpt_has_the_result_of_an_edit_of_the_file() {
        let site = |host| {
            format!(
                "\n# About {host}.\n[site.'{host}']\nallow = [\n  '::1', # own\n]\n\n\
                 [[site.'{host}'.route]]\nwhen.path = '/a'\n# The end of {host}.\n"
            )
        };
        let hosts = ["a.test", "b.test", "c.test"];
        let file = format!("grace = '1s'\n{}", hosts.map(site).concat());
        let patch = serde_json::json!({"allow": null, "cache": {"ttl": "1m"}, "route": [{}, {}]});
        let patch = patch.as_object().unwrap();

        for file in [file.clone(), file.replace('\n', "\r\n"), file.trim_end().to_owned()] {
            let assert_same =
                |excerpt: &Excerpt, edit: &dyn Fn(&str) -> Result<String, EditError>| {
                    let edited = edit(excerpt.text(&file)).unwrap();
                    assert_eq!(excerpt.replace(&file, &edited), edit(&file).unwrap());
                };

            for host in hosts {
                let (excerpt, _) = Excerpt::of_site(&file, host).unwrap();
                assert_same(&excerpt, &|text| {
                    patch_site(text, host, patch, Surroundings::default())
                });
                assert_same(&excerpt, &|text| remove_site(text, host));
            }
            assert_same(&Excerpt::of_end(&file), &|text| add_site(text, "d.test", patch));
        }
    }
}
