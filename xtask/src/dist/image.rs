//! The container image, as a tar file with an OCI image layout. Each architecture has one layer,
//! with the static binaries, CA certificates and a first configuration.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{Build, Release, copy, create_folder, list, write};
use crate::process::{execute, path_error};
use crate::tidy::TaskResult;

/// The packages whose binaries are in the image. Each binary has the name of its package.
pub(super) const PACKAGES: &[&str] = &["evenkeel", "evenkeel-kubernetes"];
/// Mozilla's authorities, from Debian's `ca-certificates`. The bundle in `/etc/ssl` would also have
/// the private authorities of the machine that builds the image.
pub(super) const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// The ID of the user and group that the container runs as.
const USER: u32 = 65532;
/// The folders that belong to that user.
const WRITABLE_FOLDERS: [&str; 4] =
    ["run/evenkeel", "var/log/evenkeel", "var/lib/evenkeel", "var/cache/evenkeel"];
const SECOND_NS: u64 = 1_000_000_000;

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Writes `evenkeel-VERSION-oci.tar`, whose image has the version as its tag. `authorities` is a
/// folder of PEM files.
pub(super) fn pack(release: &Release, builds: &[&Build], authorities: &Path) -> TaskResult {
    let bundle = read_bundle(authorities)?;
    let layout = Layout(release.staging.join("image"));
    let mut manifests = Vec::new();
    for build in builds {
        let architecture = build.target.architecture();
        let layer = write_layer(release, build, &bundle)?;
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": container_config(&release.version),
            "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", sha256(&layer)?)] },
        });
        execute(Command::new("gzip").arg("-n").arg(&layer))?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": layout.add_json(CONFIG_TYPE, &config)?,
            "layers": [layout.add_file(LAYER_TYPE, &layer.with_extension("tar.gz"))?],
        });
        let mut descriptor = layout.add_json(MANIFEST_TYPE, &manifest)?;
        descriptor["platform"] = json!({ "architecture": architecture, "os": "linux" });
        manifests.push(descriptor);
    }
    // The outer index lists tags, and the inner one the platforms of a tag.
    let mut tag = layout.add_json(INDEX_TYPE, &index(&manifests))?;
    tag["annotations"] = json!({ "org.opencontainers.image.ref.name": release.version });
    write(&layout.0.join("index.json"), index(&[tag]).to_string())?;
    write(&layout.0.join("oci-layout"), json!({ "imageLayoutVersion": "1.0.0" }).to_string())?;
    let file = release.output.join(format!("evenkeel-{}-oci.tar", release.version));
    let mut tar = release.tar(&layout.0, 0);
    tar.args(["--create", "--file"]).arg(file).args(["oci-layout", "index.json", "blobs"]);
    execute(&mut tar).map(drop)
}

/// How the container is run: as in `packaging/Dockerfile`.
fn container_config(version: &str) -> Value {
    json!({
        "User": format!("{USER}:{USER}"),
        "ExposedPorts": { "8080/tcp": {} },
        "Env": [
            "PATH=/usr/local/bin",
            "EVENKEEL_HEALTH_SOCKET=evenkeel-health",
            "XDG_STATE_HOME=/var/lib",
        ],
        "Entrypoint": ["evenkeel"],
        "Cmd": ["run", "-c", "/etc/evenkeel/evenkeel.toml"],
        // An extension of Docker, which other runtimes may ignore.
        "Healthcheck": {
            "Test": ["CMD", "evenkeel", "health"],
            "Interval": 10 * SECOND_NS,
            "Timeout": 3 * SECOND_NS,
            "StartPeriod": 30 * SECOND_NS,
        },
        "Labels": {
            "org.opencontainers.image.title": "Evenkeel",
            "org.opencontainers.image.version": version,
            "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
        },
    })
}

/// Packs the root file system, and returns the path of the uncompressed tar file.
fn write_layer(release: &Release, build: &Build, bundle: &str) -> TaskResult<PathBuf> {
    let root = release.staging.join(build.target.architecture());
    for package in PACKAGES {
        copy(&build.folder.join(package), &root.join("usr/local/bin").join(package))?;
    }
    copy(&release.root.join("packaging/evenkeel.toml"), &root.join("etc/evenkeel/evenkeel.toml"))?;
    copy(&release.root.join("LICENSE"), &root.join("usr/share/doc/evenkeel/LICENSE"))?;
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), bundle)?;
    let users = format!(
        "root:x:0:0::/:/sbin/nologin\nevenkeel:x:{USER}:{USER}::/var/lib/evenkeel:/sbin/nologin\n"
    );
    write(&root.join("etc/passwd"), users)?;
    write(&root.join("etc/group"), format!("root:x:0:\nevenkeel:x:{USER}:\n"))?;
    for folder in WRITABLE_FOLDERS.into_iter().chain(["dev", "proc", "sys", "tmp"]) {
        create_folder(&root.join(folder))?;
    }
    // One call of tar sets one owner and mode, and `chown` would need root.
    let layer = root.with_extension("tar");
    let append = |owner| {
        let mut tar = release.tar(&root, owner);
        tar.args(["--append", "--file"]).arg(&layer);
        tar
    };
    let excluded = WRITABLE_FOLDERS.map(|folder| format!("--exclude={folder}"));
    execute(append(0).args(excluded).args(["dev", "etc", "proc", "run", "sys", "usr", "var"]))?;
    execute(append(0).args(["--mode=a-s,a=rwxt", "tmp"]))?;
    execute(append(USER).args(WRITABLE_FOLDERS))?;
    Ok(layer)
}

fn read_bundle(folder: &Path) -> TaskResult<String> {
    let advice = "install the package ca-certificates";
    let mut bundle = String::new();
    for file in list(folder).map_err(|error| format!("{error}; {advice}"))? {
        let pem = fs::read_to_string(&file).map_err(|error| path_error(&file, &error))?;
        bundle.extend([pem.trim_end(), "\n"]);
    }
    if bundle.is_empty() {
        return Err(format!("{} has no certificates; {advice}", folder.display()));
    }
    Ok(bundle)
}

fn index(manifests: &[Value]) -> Value {
    json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": manifests })
}

fn sha256(file: &Path) -> TaskResult<String> {
    let content = fs::File::open(file).map_err(|error| path_error(file, &error))?;
    let line = execute(Command::new("sha256sum").stdin(content).stdout(Stdio::piped()))?;
    Ok(line.trim_end_matches([' ', '-']).to_owned())
}

/// The folder of an image layout, in which each blob is named after its digest.
struct Layout(PathBuf);

impl Layout {
    /// Moves a file into the layout, and returns its descriptor.
    fn add_file(&self, media_type: &str, file: &Path) -> TaskResult<Value> {
        let blobs = self.0.join("blobs/sha256");
        create_folder(&blobs)?;
        let digest = sha256(file)?;
        let size = fs::metadata(file).map_err(|error| path_error(file, &error))?.len();
        fs::rename(file, blobs.join(&digest)).map_err(|error| path_error(file, &error))?;
        Ok(json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": size }))
    }

    fn add_json(&self, media_type: &str, value: &Value) -> TaskResult<Value> {
        let file = self.0.join("blob.json");
        write(&file, value.to_string())?;
        self.add_file(media_type, &file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_runs_like_that_of_the_dockerfile() {
        let dockerfile = include_str!("../../../packaging/Dockerfile");
        let values = |instruction: &'static str| {
            dockerfile.lines().filter_map(move |line| line.strip_prefix(instruction))
        };
        let value = |instruction| values(instruction).next_back().unwrap();
        let config = container_config("1.2.3");
        assert_eq!(config["User"], value("USER "));
        assert_eq!(config["ExposedPorts"], json!({ format!("{}/tcp", value("EXPOSE ")): {} }));
        for (key, instruction) in [("Entrypoint", "ENTRYPOINT "), ("Cmd", "CMD ")] {
            assert_eq!(config[key], value(instruction).parse::<Value>().unwrap());
        }
        let variables: Vec<_> = ["PATH=/usr/local/bin"].into_iter().chain(values("ENV ")).collect();
        assert_eq!(config["Env"], json!(variables));
        assert!(value("RUN install -d ").ends_with(&WRITABLE_FOLDERS.join(" /")));
        let paths = values("COPY --from=build ").flat_map(str::split_whitespace);
        let binaries: Vec<_> =
            paths.filter_map(|path| path.strip_prefix("/src/target/dist/")).collect();
        assert_eq!(binaries, PACKAGES);
    }
}
