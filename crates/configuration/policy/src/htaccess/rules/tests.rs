use super::Protects::{Everything, MostFiles, Scripts};
use super::*;

/// A file below the `.htaccess` in the folder `app`.
fn at(path: &str) -> HtaccessPath<'_> {
    HtaccessPath { url: format!("/app/{path}").leak(), in_folder: path }
}

#[test]
fn the_usual_ways_to_close_a_folder_are_understood() {
    for (text, expected) in [
        ("Deny from all", Some(Everything)),
        ("<IfVersion >= 2.3>\r\n  Require all denied\r\n</IfVersion>", Some(Everything)),
        ("<Files \"*\">\n<IfModule a>\ndeny from ALL\n</IfModule>\n</Files>", Some(Everything)),
        ("AuthType Basic\nRequire valid-user", Some(Everything)),
        ("RewriteEngine on\nRewriteRule ^(.*)$ - [F,L]", Some(Everything)),
        ("<Files a.txt>\n</Files>\nRequire all denied", Some(Everything)),
        ("<FilesMatch \"\\.(php|phtml)$\">\nRequire all denied\n</FilesMatch>", Some(Scripts)),
        ("<Files *.php>\ndeny from all\n</Files>", Some(Scripts)),
        ("<IfModule php_module>\nphp_flag engine off\n</IfModule>", Some(Scripts)),
        (
            "Deny from all\n<FilesMatch \"^a\\.css$\">\nAllow from all\n</FilesMatch>",
            Some(MostFiles),
        ),
        ("<Files config.php>\nRequire all denied\n</Files>", None),
        ("<Limit GET POST>\nrequire valid-user\n</Limit>", Some(Everything)),
        ("<LimitExcept OPTIONS>\ndeny from all\n</LimitExcept>", Some(Everything)),
        ("Order allow, deny\nAllow from 10.0.0.0/8", Some(Everything)),
        ("Order allow,deny\nAllow from all\nDeny from all", Some(Everything)),
        ("Require host example.com", Some(Everything)),
        ("<If \"%{REMOTE_ADDR} != '::1'\">\nRequire all denied\n</If>", Some(Everything)),
        ("Deny from all\n<If \"-R '10.0.0.0/8'\">\nAllow from all\n</If>", Some(Everything)),
        ("<Files *.php>\nOrder allow,deny\n</Files>", Some(Scripts)),
        ("Allow from all\n<Files *>\nDeny from all\n</Files>", Some(Everything)),
        (
            "Require user a\n<IfDefine dev>\nAllow from all\nSatisfy any\n</IfDefine>",
            Some(Everything),
        ),
        ("Require user a\nAllow from all\nSatisfy any\nSatisfy all", Some(Everything)),
        ("<If \"%{HTTP_USER_AGENT} != 'key'\">\nRequire all denied\n</If>", Some(Everything)),
        (
            "<If \"-R '0.0.0.0/0' || %{HTTP_USER_AGENT} =~ /a/\">\nDeny from all\n</If>",
            Some(Everything),
        ),
        ("SetEnvIf Remote_Addr ^10 ok\nRequire env ok", Some(Everything)),
        ("SetEnvIf Referer a.test ok=1\nRequire env ok", None),
        ("SetEnvIfNoCase Referer \"^$\" ok\nOrder allow,deny\nAllow from env=ok", None),
        ("Require expr %{HTTP_REFERER} =~ /a.test/", None),
        ("<RequireNone>\nRequire ip 192.0.2.1\n</RequireNone>", None),
        ("<FilesMatch \"^(a|b)\\.php$\">\nOrder allow,deny\nAllow from all\n</FilesMatch>", None),
        ("Order allow,deny\nAllow from all\nDeny from 192.0.2.1", None),
        ("Order deny,allow\nDeny from all\nAllow from all", None),
        ("Require valid-user\nSatisfy any\nAllow from all", None),
        ("<RequireAll>\nRequire all granted\nRequire not ip 192.0.2.1\n</RequireAll>", None),
        ("<If \"%{HTTP_USER_AGENT} =~ /bot/\">\nRequire all denied\n</If>", None),
        ("<LimitExcept GET>\nDeny from all\n</LimitExcept>", None),
        ("<Limit PUT>\nDeny from all\n</Limit>", None),
        ("RewriteCond %{HTTP_REFERER} a\nRewriteRule .* - [F]", None),
        ("RewriteCond %{REMOTE_ADDR} !^10\\.\nRewriteRule .* - [F]", Some(Everything)),
        ("RewriteCond %{REQUEST_FILENAME} -f\nRewriteRule php$ - [F]", Some(Scripts)),
        ("RewriteCond %{REMOTE_ADDR} a\nRewriteRule a b\nRewriteRule ^ - [F]", Some(Everything)),
        (
            "RewriteCond %{REMOTE_ADDR} ^10\nRewriteRule ^ - [L]\nRewriteRule ^ - [F]",
            Some(Everything),
        ),
        ("RewriteRule a - [S=1]\nRewriteRule ^ - [L]\nRewriteRule ^ - [F]", Some(Everything)),
        (
            "RewriteCond %{HTTP_COOKIE} !^\\s*$\nRewriteRule ^ - [L]\nRewriteRule ^ - [F]",
            Some(Everything),
        ),
        (
            "<IfModule mod_a.c>\nRewriteRule ^ - [L]\n</IfModule>\nRewriteRule ^ - [F]",
            Some(Everything),
        ),
        ("<FilesMatch *>\nRequire all denied\n</FilesMatch>", Some(Everything)),
        ("# Deny from all\nOptions -Indexes\nRequire all granted", None),
    ] {
        assert_eq!(Htaccess::parse(text).protects(), expected, "{text}");
    }
}

#[test]
fn a_pattern_denies_only_the_scripts_that_it_matches() {
    let section = |begin: &str| format!("<{begin}>\nRequire all denied\n</Files>");
    for (text, denied) in [
        (section(r"FilesMatch \.(htaccess|ini|phps|sh)$"), "a.phps"),
        (section(r"FilesMatch ^(wp-config\.php|readme\.html)"), "wp-config.php"),
        (section("Files *.inc.php"), "db.INC.php"),
        (section("Files [A-C]*.[pP][hH][pP]"), "b1.php"),
        (section(r"FilesMatch ^\S+_\S+\.php$"), "a_b.php"),
        (section(r"FilesMatch ^(?!index\.php$).*\.php$"), "other.php"),
        (section(r"FilesMatch \.tpl(\.php)?$|^(\.(?!well-known).*|Tag)$"), "a.tpl.php"),
        (r"RewriteRule \.class\.php$ - [F]".to_owned(), "a.class.php"),
        (section(r"FilesMatch ^c[^A-Z]+\.php$"), "config.php"),
        ("RewriteCond %{REQUEST_URI} !/index\nRewriteRule php$ - [F]".to_owned(), "a.php"),
        (section("Files config.php"), "sub/config.php"),
        (r"RewriteRule ^(lib|vendor).*\.php$ - [F]".to_owned(), "lib/a.php"),
        (r"RewriteRule ^(?:build|config)/.* - [R=404,L]".to_owned(), "config/index.php"),
        (r"RewriteRule !^index\.php$ - [F]".to_owned(), "a.php"),
        (r"RedirectMatch 403 ^/app/lib/.*\.php$".to_owned(), "lib/a.php"),
    ] {
        let rules = Htaccess::parse(&text);
        assert_eq!(rules.denies(at(denied), true), Some(true), "{text}");
        assert_eq!(rules.denies(at("index.php"), true), None, "{text}");
    }

    for pattern in [r"(?<=a)\.php$", r"(?<!\.jpg|\.png)$", "php$"] {
        let text = section(&format!("FilesMatch {pattern}"));
        assert_eq!(Htaccess::parse(&text).denies(at("a.php"), true), Some(true), "{text}");
    }
}

#[test]
fn a_pattern_denies_the_other_files_that_apache_denies() {
    let section = |begin: &str| format!("<{begin}>\nRequire all denied\n</Files>");
    let rule = |conditions: &str| format!("RewriteCond {conditions}\nRewriteRule .* - [F]");
    for (text, denied, served) in [
        (section("Files debug.log"), "sub/debug.log", "Debug.log"),
        (section(r"FilesMatch \.(?i:sql|zip)$"), "dump.SQL", "a.css"),
        (section(r"FilesMatch ^[A-Z]+\.txt$"), "README.txt", "robots.txt"),
        (section("FilesMatch ^[^A-Z]"), "key.txt", "Logo.png"),
        (r"RewriteRule \.sql$ - [F,NC]".to_owned(), "dump.SQL", "a.css"),
        (r"RewriteRule !\.(css|js)$ - [F]".to_owned(), "a.db", "a.css"),
        ("RedirectMatch 404 /Private/".to_owned(), "Private/a.txt", "private/a.txt"),
        (rule("%{REQUEST_URI} !^/app/public/"), "a.txt", "public/a.txt"),
        (rule(r"%{REQUEST_FILENAME} !\.png$ [NC]"), "a.txt", "a.PNG"),
        (rule("%{REQUEST_URI} txt$ [OR]\nRewriteCond %{HTTP_REFERER} x"), "a.txt", "a.css"),
        (rule("%{REQUEST_URI} txt$\nRewriteCond %{REMOTE_ADDR} !^10"), "a.txt", "a.css"),
        ("RewriteRule css$ - [L]\nRewriteRule .* - [F]".to_owned(), "a.txt", "a.css"),
        ("RewriteRule txt$ - [F]\nRewriteRule . - [L]".to_owned(), "a.txt", "a.css"),
        (section("Files .*"), ".key", "a.css"),
        (section("Files \"old index.html\""), "old index.html", "index.html"),
        (section(r"FilesMatch \.yml$|^(\.(?!well-known).*|Tag)$"), "a.yml", "a.css"),
        (section(r"FilesMatch (?i)(\.log|(?<!robots)\.txt)"), "error.log", "robots.txt"),
        ("<Files *.txt>\nRewriteRule key - [F]\n</Files>".to_owned(), "key.txt", "key.png"),
    ] {
        let rules = Htaccess::parse(&text);
        assert_eq!(rules.denies(at(denied), false), Some(true), "{text}");
        assert_eq!(rules.denies(at(served), false), None, "{text}");
    }

    for text in [
        "RewriteRule ^$ - [F]",
        "RedirectMatch 403 /$",
        "RewriteCond %{REQUEST_FILENAME} -f\nRewriteRule ^ - [L]\nRewriteRule ^ - [R=404]",
        "RewriteCond %{HTTP_REFERER} !a.test\nRewriteRule png$ - [F]",
        "RewriteCond %{REQUEST_FILENAME} !-f\nRewriteRule png$ - [R=404]",
        "RewriteCond %{REQUEST_URI} png$\nRewriteCond %{QUERY_STRING} a\nRewriteRule . - [F]",
        "<FilesMatch (?<!logo)\\.png$>\nRequire all denied\n</FilesMatch>",
    ] {
        assert_eq!(Htaccess::parse(text).denies(at("logo.png"), false), None, "{text}");
    }
}

#[test]
fn the_later_section_for_a_script_decides() {
    let grant = "<Files *.php>\nRequire all granted\n</Files>\n";
    let denial = "<Files config.php>\nRequire all denied\n</Files>\n";
    for (rules, is_denied) in [
        ([grant, denial], true),
        ([denial, grant], false),
        (["RewriteRule ^config - [F]\n", grant], true),
    ] {
        let parsed = Htaccess::parse(&rules.concat());
        assert_eq!(parsed.denies(at("config.php"), true), Some(is_denied), "{rules:?}");
        assert_eq!(parsed.denies(at("index.php"), true), Some(false), "{rules:?}");
    }
}

#[test]
fn allowed_names_and_open_subfolders_are_exceptions() {
    let closed = Htaccess::parse(
        "Require all denied\n<FilesMatch \"\\.(css|js)$\">\nRequire all granted\n</FilesMatch>\n\
         <Files logo-*.png>\nAllow from all\n</Files>",
    );
    for (name, is_denied) in
        [("a.CSS", false), ("logo-1.png", false), ("logo-1xpng", true), ("db.sqlite", true)]
    {
        assert_eq!(closed.denies(at(name), false), Some(is_denied), "{name}");
    }

    let uploads = Htaccess::parse("php_flag engine off");
    assert_eq!(
        [uploads.denies(at("a.php"), true), uploads.denies(at("a.png"), false)],
        [Some(true), None]
    );
}

#[test]
fn a_subfolder_lifts_only_the_rules_that_it_lifts_in_apache() {
    let (dumps, rewrite) = ("<Files *.sql>\nDeny from all\n</Files>", "RewriteRule sql - [F]");
    for (outer, inner, expected) in [
        ("Require all denied", "Require all granted", None),
        ("Require all denied", "RewriteEngine on", Some(true)),
        (dumps, "Require all granted\nRewriteEngine on", Some(true)),
        (rewrite, "Require all granted", Some(true)),
        (rewrite, "RewriteEngine on", None),
        (rewrite, "RewriteEngine on\nRewriteOptions Inherit", Some(true)),
    ] {
        let mut nearer = NearerRules::default();
        let decisions = [(inner, "a.sql"), (outer, "sub/a.sql")]
            .map(|(text, path)| Htaccess::parse(text).decide(at(path), false, &mut nearer));
        assert_eq!(decisions, [None, expected], "{outer} above {inner}");
    }
}
