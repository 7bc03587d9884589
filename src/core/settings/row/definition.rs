//! The types of settings, their valid values, and when they can change.

/// A broker config that gives a topic or group config its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    /// The broker config.
    pub name: &'static str,
    /// Milliseconds per unit of the broker config, where it counts in minutes or hours; else 1.
    pub scale: i64,
}

/// The types of configs, as Kafka has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// 32 bits.
    Int,
    /// 16 bits.
    Short,
    /// 64 bits.
    Long,
    /// A fraction.
    Double,
    /// A comma-separated list of texts.
    List,
    /// A secret: never shown.
    Password,
}

impl ConfigKind {
    /// Kafka's number of the type, as DescribeConfigs reports it.
    #[must_use]
    pub fn wire(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Password => 9,
        }
    }
}

/// Which values a config takes, beyond its type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ValidValues {
    /// Every value of the type.
    Any,
    /// Numbers that are at least this value.
    AtLeast(i64),
    /// Numbers in this range, both ends included.
    Between(i64, i64),
    /// Fractions in this range, both ends included.
    BetweenFractions(f64, f64),
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// A list, which may be empty, of these texts.
    ListOf(&'static [&'static str]),
    /// Either the first number, which is a special value such as -1, or a number from the second to
    /// the third, both included.
    DefaultOrBetween(i64, i64, i64),
    /// Kafka's list of throttled replicas: `*`, the empty text, or a list of `partition:broker`.
    ThrottledReplicas,
    /// Nothing, or a list of `partition:rate`.
    PartitionRates,
}

/// When a broker config can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Only in the settings of the process, before it starts.
    ReadOnly,
    /// Per broker, while it runs.
    PerBroker,
    /// Per broker, or for all at once, while they run.
    ClusterWide,
}

/// The entries of a list, as Kafka splits it.
pub fn entries(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}
