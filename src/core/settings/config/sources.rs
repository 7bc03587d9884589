//! Merges settings from flags, environment and files, in that order of precedence.
//!
//! A layer is the settings of one source. "Saved" settings are those of `node.toml` in the data
//! directory. "Kafka's variables" are the `KAFKA_*` variables of Kafka's container images, and "the
//! image" is Purlin's own container image.

use super::file::{self, Dialect};
use super::kafka_variables::{
    KafkaFiles, KafkaVariables, PROPERTIES_VARIABLE, voters_setting_if_several,
};
use super::layer::{Layer, Origin, Problems, Setting, excerpt, is_known, unknown};
use super::{
    BrokerConfig, ClusterProvisioning, Error, HostPort, Image, NodeConfig, SAVED_SETTINGS_FILE,
    StartMode, environment, expansion, kafka_names, saved, split_listener_key, units,
};
use crate::broker::{
    ADVERTISED_LISTENERS, BROKER_RACK, HTTP_LISTENER, KAFKA_PROPERTIES_FILE,
    KAFKA_VARIABLES_ENABLE, LISTENERS, SCHEMA_REGISTRY_LISTENER,
};
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The flags of `node init`, `node join` and `node start`.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct NodeFlags {
    /// Nodes to ask before there is one here, set by `node init` and `node join`
    #[arg(skip)]
    pub seed: Option<String>,
    /// Directory that holds everything of the node [env: PURLIN_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Number of the node within its cluster, Kafka's broker id [default: 1, or the next free one]
    #[arg(long, value_name = "N")]
    pub node_id: Option<String>,
    /// Listener for Kafka clients [default: 127.0.0.1:9092]
    #[arg(long, value_name = "ADDR")]
    pub kafka: Option<String>,
    /// Listener for other nodes [default: 127.0.0.1:9192]
    #[arg(long, value_name = "ADDR")]
    pub rpc: Option<String>,
    /// Listener for the console and monitoring [default: 127.0.0.1:9644]
    #[arg(long, value_name = "ADDR")]
    pub admin: Option<String>,
    /// Address that clients are told to connect to [default: the Kafka listener's]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Address that other nodes are told to connect to [default: the rpc listener's]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise_rpc: Option<String>,
    /// Failure domain of this node, for the placement of replicas
    #[arg(long, value_name = "R")]
    pub rack: Option<String>,
    /// Settings file, TOML or .properties; flags and environment override it [env: PURLIN_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// One broker setting under Kafka's name, such as num.partitions=4; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Listener for the schema registry's REST API, such as 127.0.0.1:8081 [default: off]
    #[arg(long, value_name = "HOST:PORT", value_parser = optional_listener(8081))]
    pub schema_registry: Option<String>,
    /// Listener for producing, reading and queues over HTTP, such as 127.0.0.1:8082 [default: off]
    #[arg(long, value_name = "HOST:PORT", value_parser = optional_listener(8082))]
    pub http: Option<String>,
}

/// Returns the parser for the flag of an optional listener. An empty value turns off a listener
/// that was saved earlier. `usual_port` is only for the example in the error message.
pub fn optional_listener(usual_port: u16) -> impl Fn(&str) -> Result<String, String> + Clone {
    move |text| {
        let is_valid = text.is_empty() || HostPort::parse(text).is_some();
        let advice = || format!("write it as HOST:PORT, such as 127.0.0.1:{usual_port}");
        is_valid.then(|| text.to_owned()).ok_or_else(advice)
    }
}

/// The broker settings that exist, and what their values must look like. The caller supplies them,
/// so that loading needs only their names and a check.
#[derive(Clone, Copy)]
pub struct KnownBrokerKeys<'a> {
    /// Every name.
    pub names: &'a [&'a str],
    /// Says what is wrong with a value.
    pub check: &'a dyn Fn(&str, &str) -> Result<(), String>,
}

/// Purlin's own keys, which Kafka lacks, as they are named in files; flags and variables derive
/// from these.
pub const OWN_KEYS: [&str; 9] =
    ["data-dir", "node-id", "kafka", "rpc", "admin", "advertise", "advertise-rpc", "rack", "seed"];

/// Purlin's keys that `node.toml` does not save: they identify the node, or matter only to one
/// start.
const UNSAVED_KEYS: [&str; 3] = ["data-dir", "node-id", "seed"];

impl KnownBrokerKeys<'_> {
    /// Every key that a file may have.
    fn all_key_names(&self) -> Vec<&str> {
        OWN_KEYS.iter().chain(self.names).copied().collect()
    }
}

/// The flags, variables and config file that a process was given. They are read only once, because
/// the file may be a pipe.
pub struct Sources {
    /// The flags and the variables, merged so that a flag wins.
    overrides: Layer,
    /// The `KAFKA_*` variables that are set.
    kafka: KafkaVariables,
    /// The files of Kafka's settings that the container has.
    kafka_files: KafkaFiles,
    /// The path and the settings of the config file, if one is given.
    file: Option<(PathBuf, Layer)>,
    /// The config file's list of Kafka's controller quorum voters, if it names several.
    voters: Option<Setting>,
    /// Set if the image's own command started the node.
    image: Option<Image>,
    /// Whether the Helm chart runs the node.
    is_pod: bool,
    /// The errors and warnings found while the sources were read.
    problems: Problems,
}

/// The settings of a node. They are complete only if `problems` has no error.
pub struct ResolvedSettings {
    pub config: NodeConfig,
    /// Every setting that is given, with its source.
    pub settings: Layer,
    /// New text for `node.toml`, if the config file or Kafka's variables have changed what is
    /// saved.
    pub to_save: Option<String>,
    pub problems: Problems,
}

impl Sources {
    /// Reads flags, variables and the config file.
    pub fn read(
        flags: &NodeFlags,
        variables: impl IntoIterator<Item = (String, String)>,
        known: KnownBrokerKeys<'_>,
    ) -> Self {
        let mut problems = Problems::default();
        let names = known.all_key_names();
        let mut overrides = layer_of_flags(flags, known, &mut problems);
        let mut kafka = KafkaVariables::default();
        let mut is_pod = false;
        let mut home = PathBuf::new();
        let variables = variables.into_iter().inspect(|(name, value)| {
            kafka.add_if_kafka_variable(name, value);
            is_pod |= name == environment::POD_VARIABLE;
            if name == "HOME" {
                home = PathBuf::from(value);
            }
        });
        let variables = environment::read(variables, &names, &mut problems);
        warn_of_overridden(&overrides, &variables, &mut problems);
        add_missing(&mut overrides, variables);
        expansion::expand(&mut overrides, &home, &mut problems);
        let variable = overrides.remove("config").map(|setting| PathBuf::from(setting.value));
        let mut voters = None;
        let file = flags.config.clone().or(variable).map(|path| {
            let mut layer = layer_of_file(&path, &overrides, &names, &mut voters, &mut problems);
            expansion::expand(&mut layer, &home, &mut problems);
            // Values are converted to plain numbers and their usual spelling, because they are
            // saved in `node.toml`, and older releases could not read other forms.
            for (key, setting) in &mut layer {
                let name = split_listener_key(key).map_or(key.as_str(), |(_, base_key)| base_key);
                if let Ok(plain) = normalised_value(name, &setting.value) {
                    setting.value = plain;
                }
            }
            (path, layer)
        });
        let kafka_files = KafkaFiles::default();
        Self { overrides, kafka, kafka_files, file, voters, image: None, is_pod, problems }
    }

    /// Adds the image's defaults, if the image's own command started the node.
    #[must_use]
    pub fn with_image(self, image: Option<Image>) -> Self {
        Self { image, ..self }
    }

    /// Adds the files of Kafka's settings that the image's container has.
    #[must_use]
    pub fn with_kafka_files(self, kafka_files: KafkaFiles) -> Self {
        Self { kafka_files, ..self }
    }

    /// The config file, if one is given.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|(path, _)| path.as_path())
    }

    /// The data directory, if one is given.
    pub fn data_dir(&self) -> Option<PathBuf> {
        let in_file = || self.file.as_ref()?.1.get("data-dir");
        self.overrides.get("data-dir").or_else(in_file).map(|setting| PathBuf::from(&setting.value))
    }

    /// Merges the sources for a node that is to start, which needs a data directory.
    pub fn resolve(self, mode: StartMode, known: KnownBrokerKeys<'_>) -> ResolvedSettings {
        let has_data_dir = self.data_dir().is_some();
        let mut resolved = self.merge(mode, known);
        if !has_data_dir {
            resolved.problems.errors.push(Error::NoDataDir);
        }
        if mode == StartMode::Join && resolved.config.seeds.is_empty() {
            resolved.problems.errors.push(Error::NoSeed);
        }
        resolved
    }

    /// Merges the sources with `node.toml`, if there is one, and checks every value.
    pub fn merge(self, mode: StartMode, known: KnownBrokerKeys<'_>) -> ResolvedSettings {
        let data_dir = self.data_dir();
        let Self {
            mut overrides,
            kafka,
            kafka_files,
            mut file,
            voters,
            image,
            is_pod,
            mut problems,
        } = self;
        let saved_path = data_dir.as_ref().map(|dir| dir.join(SAVED_SETTINGS_FILE));
        let saved_path = saved_path.filter(|_| mode != StartMode::Init);
        let names = known.all_key_names();
        let existing = saved_path.as_deref().filter(|path| path.exists());
        let mut saved = match existing.map(|path| saved::read(path, &names, &mut problems.warnings))
        {
            Some(Ok(layer)) => layer,
            Some(Err(error)) => {
                problems.errors.push(error);
                Layer::new()
            }
            None => Layer::new(),
        };
        reject_unknown(&mut saved, &names, &mut problems);
        let layers = [Some(&overrides), file.as_ref().map(|(_, layer)| layer), Some(&saved)];
        let given = |key: &str| layers.into_iter().flatten().find_map(|layer| layer.get(key));
        let is_new = image.is_some_and(|image| image.is_new);
        let is_enabled = given(KAFKA_VARIABLES_ENABLE.name)
            .map_or(is_new, |switch| switch.value.trim().eq_ignore_ascii_case("true"));
        let config_file = file.as_ref().map(|(path, _)| path.as_path());
        let properties = given(KAFKA_PROPERTIES_FILE.name)
            .cloned()
            .or_else(|| kafka_files.choose(is_new && is_enabled, config_file, &mut problems));
        let mut provisions = ClusterProvisioning::default();
        // Kafka's variables are translated only in the image, or if any is set. Translating
        // replaces the values that were saved from them, so a node that is started outside its
        // container, without the variables, would lose those values.
        let mut kafka_layer = if is_enabled && (image.is_some() || !kafka.is_empty()) {
            Some(kafka.translate(properties.as_ref(), known.names, &mut provisions, &mut problems))
        } else {
            kafka.warn_of_ignored_settings(&overrides, known.names, &mut problems);
            None
        };
        if let Some(layer) = &kafka_layer {
            warn_of_overridden(&overrides, layer, &mut problems);
        }
        if is_pod || kafka_layer.is_some() {
            let layers =
                [Some(&mut overrides), kafka_layer.as_mut(), file.as_mut().map(|(_, layer)| layer)];
            layers
                .into_iter()
                .flatten()
                .for_each(|layer| provisions.take_cluster_defaults(layer, &mut problems));
        } else if let Some((_, layer)) = &mut file {
            kafka_names::drop_unclean_election_false(layer, &mut problems);
        }
        let before = render(&saved);
        let mut settings = overrides.clone();
        if let Some(layer) = kafka_layer {
            replace_saved_variables(&mut saved, &layer, &mut problems);
            add_missing(&mut settings, layer);
        }
        if let Some((path, layer)) = file {
            let replaces = saved_path.as_ref().is_some_and(|saved| !is_same_file(saved, &path));
            if replaces && problems.errors.is_empty() {
                replace_saved_file_settings(
                    &mut saved,
                    (&path, &layer),
                    &settings,
                    known,
                    &mut problems,
                );
            }
            add_missing(&mut settings, layer);
        }
        let to_save = Some(render(&saved)).filter(|after| saved_path.is_some() && *after != before);
        if mode != StartMode::Start {
            expansion::refuse_placeholders(&settings, &mut problems);
        }
        add_missing(&mut settings, saved);
        // The path of the mounted `server.properties` becomes a setting. A new node saves it, and
        // so refuses to start if the file is missing later.
        settings.extend(properties.map(|named| (KAFKA_PROPERTIES_FILE.name.to_owned(), named)));
        image.into_iter().for_each(|image| image.complete(&mut settings));
        let mut config = build(mode, data_dir.unwrap_or_default(), &settings, known, &mut problems);
        if mode == StartMode::Init {
            config.node_id = config.node_id.or(provisions.preferred_id);
        }
        // A new container without seeds refuses a config file that lists several of Kafka's voters.
        // The list is not used, so each node would create its own cluster.
        if let Some(voters) = voters.filter(|_| is_new && config.seeds.is_empty()) {
            let reason = format!(
                "a config file names no other nodes; name this file in {PROPERTIES_VARIABLE} instead"
            );
            problems.errors.push(voters.invalid("Kafka's voters", reason));
        }
        config.broker.history.provisions = provisions;
        ResolvedSettings { config, settings, to_save, problems }
    }
}

impl NodeConfig {
    /// Loads the settings of a node, and logs warnings about them. `environment` is all of the
    /// process's variables. Those of Purlin and of Kafka's images are read, and `HOME`.
    ///
    /// # Errors
    /// The first key or value that does not fit, and files that cannot be read.
    pub fn load(
        mode: StartMode,
        flags: &NodeFlags,
        environment: impl IntoIterator<Item = (String, String)>,
        known: KnownBrokerKeys<'_>,
    ) -> Result<Self, Error> {
        let resolved = Sources::read(flags, environment, known).resolve(mode, known);
        resolved.problems.log()?;
        Ok(resolved.config)
    }

    /// The settings file that `node init` and `node join` keep, so that a bare `node start` serves
    /// the same addresses with the same settings.
    #[must_use]
    pub fn render_saved_settings(&self) -> String {
        let origins = &self.broker.history.origins;
        let values = self.values();
        let origin = |key: &str, value: &str| match origins.get(key) {
            Some(origin) => *origin,
            None if is_default_address(key, value) => Origin::Default,
            None => Origin::Unknown,
        };
        let saved_values = values.iter().filter(|(key, _)| !UNSAVED_KEYS.contains(&key.as_str()));
        saved::render(
            saved_values.map(|(key, value)| (key.as_str(), value.as_str(), origin(key, value))),
        )
    }

    /// The addresses, the identity and every broker setting that is given, by key.
    pub fn values(&self) -> BTreeMap<String, String> {
        let seeds: Vec<String> = self.seeds.iter().map(HostPort::to_string).collect();
        let node_values = [
            ("data-dir", Some(self.data_dir.display().to_string()).filter(|dir| !dir.is_empty())),
            ("node-id", self.node_id.map(|id| id.to_string())),
            ("kafka", Some(self.kafka.to_string())),
            ("rpc", Some(self.rpc.to_string())),
            ("admin", Some(self.admin.to_string())),
            ("advertise", self.advertise.as_ref().map(HostPort::to_string)),
            ("advertise-rpc", self.advertise_rpc.as_ref().map(HostPort::to_string)),
            ("rack", self.rack.clone()),
            ("seed", (!seeds.is_empty()).then(|| seeds.join(","))),
        ];
        let mut values = self.broker.given().clone();
        values.extend(
            node_values.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))),
        );
        values
    }
}

fn is_default_address(key: &str, value: &str) -> bool {
    matches!(
        (key, value),
        ("kafka", super::KAFKA_ADDRESS_DEFAULT)
            | ("rpc", super::RPC_ADDRESS_DEFAULT)
            | ("admin", super::ADMIN_ADDRESS_DEFAULT)
    )
}

fn is_same_file(left: &Path, right: &Path) -> bool {
    left.canonicalize().is_ok_and(|left| right.canonicalize().is_ok_and(|right| left == right))
}

/// The text of a `node.toml` that holds the layer's settings.
fn render(layer: &Layer) -> String {
    saved::render(
        layer.iter().map(|(key, setting)| (key.as_str(), setting.value.as_str(), setting.origin)),
    )
}

/// The Kafka setting from which Purlin's own `key` can take its value, such as `broker.rack` for
/// `rack`.
pub fn derived_from(key: &str) -> Option<&'static str> {
    match key {
        "rack" => Some(BROKER_RACK.name),
        "kafka" => Some(LISTENERS.name),
        "advertise" => Some(ADVERTISED_LISTENERS.name),
        _ => None,
    }
}

/// Drops the saved settings that came from an earlier config file, and saves those of the present
/// one.
fn replace_saved_file_settings(
    saved: &mut Layer,
    (path, file): (&Path, &Layer),
    overrides: &Layer,
    known: KnownBrokerKeys<'_>,
    problems: &mut Problems,
) {
    let path = path.display();
    for (key, setting) in saved.iter() {
        let derived = derived_from(key).is_some_and(|source| file.contains_key(source));
        if file.contains_key(key) || overrides.contains_key(key) {
            continue;
        }
        let value = excerpt(&setting.value);
        let node_toml = &setting.source_name;
        match setting.origin {
            Origin::File if !derived => problems.warnings.push(format!(
                "{key} is not in {path}, so its saved value {value} no longer applies"
            )),
            Origin::Unknown if !is_default_address(key, &setting.value) => {
                problems.warnings.push(format!(
                    "{key}={value} is not in {path} but still applies, because {node_toml} has it \
                     and does not record its source; delete it there, or add it to {path}"
                ));
            }
            _ => {}
        }
    }
    saved.retain(|_, setting| setting.origin != Origin::File);
    let mut scratch = NodeConfig::new(StartMode::Start, PathBuf::new());
    for (key, setting) in file.iter().filter(|(key, _)| !UNSAVED_KEYS.contains(&key.as_str())) {
        if !overrides.contains_key(key) {
            saved.insert(key.clone(), setting.clone());
        } else if let Err(error) = apply(&mut scratch, key, setting, known) {
            // The file's value is invalid but overridden. It is not saved, because it would break a
            // later start without the override.
            problems.warnings.push(format!("{error} (overridden for now)"));
        } else {
            saved.entry(key.clone()).or_insert_with(|| setting.clone());
        }
    }
}

/// Drops the saved settings that came from Kafka's variables, and saves the variables that are set
/// now. As in Kafka's images, a variable that is no longer set stops applying.
fn replace_saved_variables(saved: &mut Layer, variables: &Layer, problems: &mut Problems) {
    saved.retain(|key, setting| {
        let is_replaced = setting.origin == Origin::Kafka;
        if is_replaced && !variables.contains_key(key) && derived_from(key).is_none() {
            let value = excerpt(&setting.value);
            problems.warnings.push(format!(
                "{key} is not among Kafka's variables, so its saved value {value} no longer applies"
            ));
        }
        !is_replaced
    });
    let mut variables = variables.clone();
    variables.retain(|key, _| !UNSAVED_KEYS.contains(&key.as_str()));
    for (key, setting) in &mut variables {
        let name = split_listener_key(key).map_or(key.as_str(), |(_, base_key)| base_key);
        if let Some(row) = crate::broker(name) {
            setting.value = row.normalise_spelling(&setting.value);
        }
    }
    add_missing(saved, variables);
}

/// Warns of each variable that loses to a setting of `upper`.
pub(super) fn warn_of_overridden(upper: &Layer, variables: &Layer, problems: &mut Problems) {
    for (key, winner) in upper {
        if let Some(loser) = variables.get(key).filter(|loser| loser.value != winner.value) {
            problems
                .warnings
                .push(format!("{} overrides {} for {key}", winner.source_name, loser.source_name));
        }
        let list = derived_from(key).and_then(|list| variables.get(list));
        if let Some(loser) = list.filter(|loser| !loser.value.contains(&winner.value)) {
            let part = if key == "rack" { "" } else { "the first address of " };
            problems
                .warnings
                .push(format!("{} overrides {part}{}", winner.source_name, loser.source_name));
        }
    }
}

/// Adds the settings of `lower` for the keys that `upper`, which takes precedence, lacks.
pub(super) fn add_missing(upper: &mut Layer, lower: Layer) {
    for (key, setting) in lower {
        upper.entry(key).or_insert(setting);
    }
}

fn layer_of_flags(flags: &NodeFlags, known: KnownBrokerKeys<'_>, problems: &mut Problems) -> Layer {
    let mut layer = Layer::new();
    let given = [
        ("data-dir", flags.data_dir.as_ref().map(|dir| dir.to_string_lossy().into_owned())),
        ("node-id", flags.node_id.clone()),
        ("kafka", flags.kafka.clone()),
        ("rpc", flags.rpc.clone()),
        ("admin", flags.admin.clone()),
        ("advertise", flags.advertise.clone()),
        ("advertise-rpc", flags.advertise_rpc.clone()),
        ("rack", flags.rack.clone()),
        ("seed", flags.seed.clone()),
    ];
    for (key, value) in given {
        if let Some(value) = value {
            layer.insert(key.to_owned(), Setting::new(value, &format!("--{key}"), Origin::Flag));
        }
    }
    let setting = |value: &str| Setting::new(value.trim(), "--set", Origin::Flag);
    for pair in &flags.set {
        match pair.split_once('=').map(|(key, value)| (key.trim(), setting(value))) {
            None => problems.errors.push(setting("").invalid(pair, "write it as KEY=VALUE")),
            Some((key, setting)) if is_known(key, known.names) => {
                layer.insert(key.to_owned(), setting);
            }
            Some((key, setting)) if OWN_KEYS.contains(&key) => {
                problems.errors.push(setting.invalid(key, format!("use the flag --{key}")));
            }
            Some((key, _)) => {
                problems.errors.push(unknown(key, "--set", known.names.iter().copied()));
            }
        }
    }
    for (key, flag, address) in [
        (SCHEMA_REGISTRY_LISTENER.name, "--schema-registry", &flags.schema_registry),
        (HTTP_LISTENER.name, "--http", &flags.http),
    ] {
        if let Some(address) = address {
            layer.insert(key.to_owned(), Setting::new(address.trim(), flag, Origin::Flag));
        }
    }
    layer
}

/// Reads the config file. Sets `voters` if the file lists several of Kafka's quorum voters.
fn layer_of_file(
    path: &Path,
    overrides: &Layer,
    names: &[&str],
    voters: &mut Option<Setting>,
    problems: &mut Problems,
) -> Layer {
    let mut layer = Layer::new();
    let (entries, dialect) = match file::read(path) {
        Ok(read) => read,
        Err(error) => {
            problems.errors.push(error);
            return layer;
        }
    };
    let source_name = path.display().to_string();
    if entries.is_empty() {
        problems.warnings.push(format!("{source_name} contains no settings"));
    }
    for (key, value) in entries {
        let earlier = layer.insert(key.clone(), Setting::new(&value, &source_name, Origin::File));
        if earlier.is_some_and(|earlier| earlier.value != value) {
            let is_secret = key.contains("password") || key.contains("jaas");
            let value = if is_secret { "the last value".to_owned() } else { excerpt(&value) };
            let key = excerpt(&key);
            problems.warnings.push(format!("{source_name} sets {key} twice; {value} is used"));
        }
    }
    *voters = voters_setting_if_several(&layer);
    match dialect {
        Dialect::Properties => kafka_names::translate(&mut layer, overrides, names, problems),
        Dialect::Toml => reject_unknown(&mut layer, names, problems),
    }
    layer
}

fn reject_unknown(layer: &mut Layer, names: &[&str], problems: &mut Problems) {
    layer.retain(|key, setting| {
        let is_known = is_known(key, names);
        if !is_known {
            problems.errors.push(unknown(key, &setting.source_name, names.iter().copied()));
        }
        is_known
    });
}

/// Checks the merged `settings`, and builds the node's config from them.
fn build(
    mode: StartMode,
    data_dir: PathBuf,
    settings: &Layer,
    known: KnownBrokerKeys<'_>,
    problems: &mut Problems,
) -> NodeConfig {
    let mut config = NodeConfig::new(mode, data_dir);
    for (key, setting) in settings {
        problems.errors.extend(apply(&mut config, key, setting, known).err());
        config.broker.history.origins.insert(key.clone(), setting.origin);
        config.broker.history.sources.write().insert(key.clone(), setting.source());
    }
    // Kafka's own name for the rack works too.
    if let (None, Some(setting)) = (&config.rack, settings.get(BROKER_RACK.name)) {
        config.rack = Some(setting.value.trim().to_owned());
        config.broker.history.origins.insert("rack".to_owned(), setting.origin);
    }
    config.align_first_listener(settings);
    problems.errors.extend(config.check_listeners(settings).err());
    config
}

/// A value without units, and in its usual spelling.
fn normalised_value(key: &str, value: &str) -> Result<String, String> {
    let plain = units::plain_value(key, value)?;
    Ok(crate::broker(key).map(|row| row.normalise_spelling(&plain)).unwrap_or(plain))
}

/// Checks one setting, and puts it into `config`.
fn apply(
    config: &mut NodeConfig,
    key: &str,
    setting: &Setting,
    known: KnownBrokerKeys<'_>,
) -> Result<(), Error> {
    let value = setting.value.trim();
    let bad = |reason: &str| setting.invalid(key, reason);
    let address = || {
        HostPort::parse(value)
            .ok_or_else(|| bad("write it as HOST:PORT, for instance 127.0.0.1:9092"))
    };
    match key {
        "data-dir" => {}
        "kafka" => config.kafka = address()?,
        "rpc" => config.rpc = address()?,
        "admin" => config.admin = address()?,
        "advertise" => config.advertise = Some(address()?),
        "advertise-rpc" => config.advertise_rpc = Some(address()?),
        "seed" => {
            config.seeds = seeds(value).ok_or_else(|| {
                bad("write it as HOST:PORT[,HOST:PORT], for instance 10.0.0.1:9192")
            })?;
        }
        "rack" => config.rack = Some(setting.value.clone()).filter(|rack| !rack.is_empty()),
        "node-id" => {
            let number = value.parse::<i32>().ok().filter(|id| *id >= 0);
            let id = number.ok_or_else(|| bad("a node id is a number from 0 up"))?;
            config.node_id = Some(NodeId(id));
        }
        _ => {
            let name = split_listener_key(key).map_or(key, |(_, base_key)| base_key);
            let plain = normalised_value(name, value);
            let checked = plain.and_then(|plain| (known.check)(name, &plain).map(|()| plain));
            let value = &checked.map_err(|reason| {
                // The key and value are cut from the reason, because `bad` adds them in short form.
                let reason = reason.replace(&format!("{name} cannot be '{value}': "), "");
                if value.contains('#') {
                    return bad(&format!("{reason}; put the comment on a line of its own"));
                }
                bad(&reason)
            })?;
            // A path is made absolute, because it is saved, and a later start may have another
            // working directory.
            let path = name.ends_with(".location").then(|| std::path::absolute(value).ok());
            let path = path.flatten().map(|path| path.to_string_lossy().into_owned());
            config.broker.set(key, path.as_deref().unwrap_or(value));
        }
    }
    Ok(())
}

/// Parses a list of addresses, separated by commas. Returns `None` if any entry is not an address.
fn seeds(text: &str) -> Option<Vec<HostPort>> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(HostPort::parse).collect()
}

impl BrokerConfig {
    /// The settings that were given, as one line for the log at start.
    #[must_use]
    pub fn summary(&self) -> String {
        self.given().iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker;

    const NAMES: [&str; 3] = ["num.partitions", "auto.create.topics.enable", "broker.rack"];

    fn check(name: &str, value: &str) -> Result<(), String> {
        match (name, value.parse::<i32>()) {
            ("num.partitions", Err(_)) => Err("a whole number is expected".to_owned()),
            _ => Ok(()),
        }
    }

    fn load(flags: &NodeFlags, environment: &[(&str, &str)]) -> Result<NodeConfig, Error> {
        let variables = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let known = KnownBrokerKeys { names: &NAMES, check: &check };
        NodeConfig::load(StartMode::Start, flags, variables, known)
    }

    #[test]
    fn flags_win_over_environment_over_file_over_what_init_kept() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join("purlin.toml");
        std::fs::write(
            &file,
            "kafka = \"h:1\"\nrpc = \"h:1\"\nadmin = \"h:1\"\nnum.partitions = 7\n",
        )
        .expect("written");
        std::fs::write(
            dir.path().join(SAVED_SETTINGS_FILE),
            "rack = \"kept\"\nkafka = \"h:0\"\n\"auto.create.topics.enable\" = \"false\"\n",
        )
        .expect("written");
        let flags = NodeFlags {
            data_dir: Some(dir.path().to_owned()),
            kafka: Some("h:3".to_owned()),
            config: Some(file),
            ..NodeFlags::default()
        };
        let config = load(&flags, &[("PURLIN_KAFKA", "h:2"), ("PURLIN_RPC", "h:2"), ("HOME", "/")])
            .expect("loads");
        let ports = (config.kafka.port, config.rpc.port, config.admin.port);
        assert_eq!(ports, (3, 2, 1));
        assert_eq!(config.rack.as_deref(), Some("kept"));
        assert_eq!(broker::NUM_PARTITIONS.get(&config.broker), 7);
        assert!(!broker::AUTO_CREATE_TOPICS_ENABLE.get(&config.broker));
    }

    #[test]
    fn an_unknown_key_is_an_error_with_a_suggestion_in_every_source() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let data_dir = Some(dir.path().to_owned());
        let file = dir.path().join("purlin.toml");
        std::fs::write(&file, "num.partition = 7\n").expect("written");
        let from_file =
            NodeFlags { data_dir: data_dir.clone(), config: Some(file), ..NodeFlags::default() };
        let from_flag = NodeFlags {
            data_dir: data_dir.clone(),
            set: vec!["num.partitons=3".to_owned()],
            ..NodeFlags::default()
        };
        let plain = NodeFlags { data_dir, ..NodeFlags::default() };
        for error in [
            load(&from_file, &[]).expect_err("refused").to_string(),
            load(&from_flag, &[]).expect_err("refused").to_string(),
        ] {
            assert!(error.contains("did you mean 'num.partitions'?"), "{error}");
        }
        let error = load(&plain, &[("PURLIN_KAFKAA", "h:1")]).expect_err("refused").to_string();
        assert!(error.contains("did you mean 'PURLIN_KAFKA'?"), "{error}");
        load(&plain, &[("PURLIN_NUM_PARTITIONS", "x")]).expect_err("the value is checked");
        load(&plain, &[("PURLIN_SERVICE_HOST", "10.0.0.1"), ("PURLIN_PORT_9092_TCP", "tcp://")])
            .expect("Kubernetes sets these for a service named purlin");
    }

    #[test]
    fn kept_settings_load_again_as_they_were() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut config = NodeConfig::new(StartMode::Init, dir.path().to_owned());
        config.kafka = HostPort::parse("[::1]:19092").expect("valid");
        config.rack = Some("a \"quoted\" rack".to_owned());
        config.advertise_rpc = HostPort::parse("broker-1:9192");
        config.broker.set("num.partitions", "5");
        std::fs::write(dir.path().join(SAVED_SETTINGS_FILE), config.render_saved_settings())
            .expect("written");
        let flags = NodeFlags { data_dir: Some(dir.path().to_owned()), ..NodeFlags::default() };
        let loaded = load(&flags, &[]).expect("loads");
        assert_eq!(loaded.kafka, config.kafka);
        assert_eq!(loaded.rack, config.rack);
        assert_eq!(loaded.advertise_rpc, config.advertise_rpc);
        assert_eq!(loaded.broker, config.broker);
    }

    #[test]
    fn addresses_parse_and_print() {
        for text in ["127.0.0.1:9092", "[::1]:1", "broker-1.example.com:0"] {
            assert_eq!(HostPort::parse(text).expect(text).to_string(), text);
        }
        for text in ["9092", ":9092", "a b:1", "::1:9092", "h:99999", "http://h:1"] {
            assert_eq!(HostPort::parse(text), None, "{text}");
        }
    }
}
