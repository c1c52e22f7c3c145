//! Selects the server: from the arguments, else from a context in `~/.config/quorate/contexts.yaml`, else localhost.

use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{CliError, args::ServerArgs};

const DEFAULT_SERVER_URL: &str = "http://127.0.0.1:9912";

/// A server's URL, with the token and CA certificate to use for it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerContext {
    pub(super) server: String,
    pub(super) token_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
    #[serde(default)]
    pub(super) allow_plain_http: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextsFile {
    current: Option<String>,
    contexts: BTreeMap<String, ServerContext>,
}

impl ServerContext {
    /// Resolves the server and credentials from the arguments. A context's token is sent only to that context's server.
    pub(super) fn from_args(given: &ServerArgs) -> Result<Self, CliError> {
        let plain = |server: &str| Self {
            server: server.into(),
            token_file: None,
            ca_file: None,
            allow_plain_http: false,
        };
        let (base, is_named) = match (&given.url, given.context.as_deref()) {
            (Some(_), Some(_)) => {
                return Err(CliError::Usage(
                    "use either --context or --server (QUORATE_SERVER), not both".into(),
                ));
            }
            (Some(url), None) => (plain(url), false),
            (None, name) => Self::load_named(name)?
                .map_or((plain(DEFAULT_SERVER_URL), false), |named| (named, true)),
        };
        // Never send the token from the environment to a context's server.
        let exported = path_from_env("QUORATE_TOKEN_FILE").filter(|_| !is_named);
        let token_file = given.token_file.clone().or(exported).or(base.token_file);
        Ok(Self {
            server: base.server,
            token_file,
            ca_file: given.ca_file.clone().or(base.ca_file),
            allow_plain_http: given.allow_plain_http || base.allow_plain_http,
        })
    }

    /// Loads the context with this name, or the current context if no name is given.
    fn load_named(name: Option<&str>) -> Result<Option<Self>, CliError> {
        let folder = path_from_env("XDG_CONFIG_HOME")
            .or_else(|| Some(path_from_env("HOME")?.join(".config")));
        let folder = folder.unwrap_or("/nonexistent".into()).join("quorate");
        let file = folder.join("contexts.yaml");
        let wrong = |why: String| CliError::Usage(format!("{}: {why}", file.display()));
        let mut all = read_contexts(&file).map_err(wrong)?;
        let Some(name) = name.or(all.current.as_deref()) else { return Ok(None) };
        let found =
            all.contexts.remove(name).ok_or_else(|| wrong(format!("context {name} not found")))?;
        let within = |path: Option<PathBuf>| path.map(|path| folder.join(path));
        Ok(Some(Self {
            server: found.server,
            token_file: within(found.token_file),
            ca_file: within(found.ca_file),
            allow_plain_http: found.allow_plain_http,
        }))
    }
}

fn path_from_env(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn read_contexts(file: &Path) -> Result<ContextsFile, String> {
    match fs::read_to_string(file) {
        Ok(text) => serde_yaml::from_str(&text).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ContextsFile::default()),
        Err(error) => Err(error.to_string()),
    }
}
