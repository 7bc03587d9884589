//! Reads a client properties file into a mirror's login, which is the settings with which the nodes
//! connect to the cluster that they copy from. Files and variables that it refers to are resolved
//! here, because the nodes cannot read them.

use purlin_client_core::Security;
use purlin_client_core::security::expanded;
use purlin_mirror::api::Login;
use purlin_records::schema_client::ExternalSettings;
use purlin_security::tls;
use purlin_settings::config::read_client_file;
use purlin_terminal::failure::Failure;
use std::path::Path;

pub(super) fn read(path: Option<&Path>) -> Result<Login, Failure> {
    let Some(path) = path else { return Ok(Login::default()) };
    resolve(path).map_err(|cause| Failure::Usage(format!("cannot use {}: {cause}", path.display())))
}

fn resolve(path: &Path) -> Result<Login, String> {
    let entries = read_client_file(path)?;
    let mut login = Vec::new();
    let security = Security::from_properties(
        entries.iter().filter(|property| Security::is_key(&property.0)).cloned(),
    )
    .map_err(|error| error.to_string())?;
    for (key, value) in security.properties() {
        match key.strip_suffix(".location").filter(|stem| stem.starts_with("ssl.")) {
            Some(_) if value == "probe" => {}
            Some(stem) => {
                let pem =
                    tls::read_file(Path::new(value)).map_err(|error| format!("{key}: {error}"))?;
                login.push((format!("{stem}.pem"), String::from_utf8_lossy(&pem).into_owned()));
            }
            None => login.push((key.to_owned(), value.to_owned())),
        }
    }
    for (key, value) in entries.iter().filter(|property| ExternalSettings::is_key(&property.0)) {
        login.push((key.clone(), expanded(value)?.expose().to_owned()));
    }
    Ok(Login(login))
}
