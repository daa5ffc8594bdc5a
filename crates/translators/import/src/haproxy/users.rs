//! Translates the users of a `userlist` into the hashes of `basic_auth`.

use std::cell::OnceCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::statement::{Line, Status};
use crate::table::{Key, Table};

/// The default of `htpasswd -B`.
const BCRYPT_COST: u32 = 5;

/// The users that `http_auth` or `http_auth_group` admits.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Admitted {
    pub(super) list: String,
    /// `None` admits all users of the list.
    pub(super) groups: Option<Vec<String>>,
}

/// The users of all lists.
pub(super) struct Users(Vec<User>);

struct User {
    list: Line,
    line: Line,
    hash: OnceCell<Option<String>>,
}

impl Users {
    pub(super) fn new(sections: &[Line]) -> Self {
        let mut users = Vec::new();
        for list in sections.iter().filter(|head| head.is("userlist")) {
            for line in list.all("user") {
                users.push(User { list: list.clone(), line: line.clone(), hash: OnceCell::new() });
            }
        }
        Self(users)
    }

    /// The keys of a route that admits these users. `None` if there is none, or one has no password.
    pub(super) fn hashes(&self, admitted: &Admitted) -> Option<Table> {
        let mut table = Table::default();
        for user in self.0.iter().filter(|user| user.list.word(1) == admitted.list) {
            if admitted.groups.as_ref().is_none_or(|all| all.iter().any(|group| user.is_in(group)))
            {
                let hash = user.hash.get_or_init(|| user.make_hash()).as_ref()?;
                let key = Key::named(key!("basic_auth.hashes.NAME"), user.line.word(1));
                table.set(key, hash, &user.line);
            }
        }
        table.has_keys().then_some(table)
    }
}

impl User {
    fn is_in(&self, group: &str) -> bool {
        let definition = self.list.all("group").into_iter().find(|line| line.word(1) == group);
        let Some(definition) = definition else { return false };
        drop(definition.cite());

        option(&self.line, "groups").is_some_and(|all| all.split(',').any(|own| own == group))
            || option(definition, "users")
                .is_some_and(|all| all.split(',').any(|name| name == self.line.word(1)))
    }

    fn make_hash(&self) -> Option<String> {
        let Some(password) = option(&self.line, "insecure-password") else {
            return option(&self.line, "password").map(str::to_owned);
        };
        self.line.note(Status::Changed, "the result has a bcrypt hash of this password");

        // This crate draws no random numbers, so the salt comes from the user's name and place.
        let salt = BuildHasherDefault::<DefaultHasher>::default().hash_one((
            &self.line.location,
            self.list.word(1),
            self.line.word(1),
        ));
        let hash = bcrypt::non_truncating_hash_with_salt(
            password,
            BCRYPT_COST,
            u128::from(salt).to_le_bytes(),
        );
        Some(hash.ok()?.to_string())
    }
}

fn option<'l>(line: &'l Line, name: &str) -> Option<&'l str> {
    line.rest(2).chunks(2).rfind(|pair| pair[0] == name)?.get(1).copied()
}
