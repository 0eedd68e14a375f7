//! Matches an instance's reserved ports with those of its definition.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::resource::value::{Range, Ranges, Value};

use super::definition::Definition;
use super::holdings::{Part, owner};

/// The default ports of common databases. Moves avoid them, so a change needs a feature level.
const DATABASE_PORTS: [(u64, u64); 27] = [
    (2181, 2181),   // ZooKeeper
    (2379, 2380),   // etcd
    (2888, 2888),   // ZooKeeper
    (3306, 3307),   // MySQL
    (3888, 3888),   // ZooKeeper
    (4444, 4444),   // Galera
    (4567, 4568),   // Galera
    (5432, 5433),   // PostgreSQL
    (5672, 5672),   // RabbitMQ
    (6379, 6379),   // Redis
    (6432, 6432),   // PgBouncer
    (7000, 7001),   // Cassandra
    (7199, 7199),   // Cassandra
    (8008, 8008),   // Patroni
    (8019, 8020),   // HDFS
    (8480, 8480),   // HDFS
    (8485, 8485),   // HDFS
    (9000, 9001),   // MinIO
    (9042, 9042),   // Cassandra
    (9092, 9094),   // Kafka
    (9200, 9200),   // Elasticsearch
    (9300, 9300),   // Elasticsearch
    (9864, 9870),   // HDFS
    (16379, 16379), // Redis
    (26257, 26257), // CockroachDB
    (26379, 26379), // Redis Sentinel
    (27017, 27019), // MongoDB
];

/// Returns the ports that are left for services that name them.
#[must_use]
pub fn database_ports() -> Ranges {
    Ranges::from_unsorted(DATABASE_PORTS.map(|(begin, end)| Range { begin, end }).to_vec())
}

/// Returns an agent's default ports.
#[must_use]
pub fn default_ports() -> Ranges {
    Ranges::from_unsorted(vec![Range { begin: 31_000, end: 32_000 }])
}

/// Returns the unprivileged ports outside Linux's ephemeral range, without those that Holdfast
/// itself listens on, in the form of a flag.
#[must_use]
pub fn fixable_ports(own: impl IntoIterator<Item = u16>) -> String {
    let all = [(1_024, 32_767), (61_000, 65_535)].map(|(begin, end)| Range { begin, end });
    let all =
        Ranges::from_unsorted(all.to_vec()).difference(&port_set(own.into_iter().map(u64::from)));
    all.to_string().replace(' ', "")
}

/// Returns the set of these numbers.
pub fn port_set(numbers: impl IntoIterator<Item = u64>) -> Ranges {
    Ranges::from_unsorted(numbers.into_iter().map(|it| Range { begin: it, end: it }).collect())
}

/// Returns the ports among an instance's resources, with the names that they were reserved under.
pub fn labeled_ports<'a>(all: impl IntoIterator<Item = &'a Resource>) -> BTreeMap<u64, String> {
    let mut ports = BTreeMap::new();
    for resource in all {
        if let Value::Ranges(ranges) = &resource.value
            && let Some(Part::Port(name)) = owner(resource).map(|it| it.part)
        {
            // During an update, a reservation holds the old and the new number.
            let numbers = ranges.iter().flat_map(|it| it.begin..=it.end);
            ports.extend(numbers.take(usize::from(u8::MAX)).map(|it| (it, name.clone())));
        }
    }
    ports
}

impl Definition {
    /// Returns the number of a fixed port.
    #[must_use]
    pub fn fixed_port(&self, name: &str) -> Option<u64> {
        self.fixed_ports.get(name).map(|number| u64::from(*number))
    }

    /// Returns the numbers of all fixed ports.
    #[must_use]
    pub fn fixed_port_set(&self) -> Ranges {
        port_set(self.fixed_ports.values().map(|number| u64::from(*number)))
    }

    /// Returns the number of each port that is among `held`. Of several, one in `used` wins.
    ///
    /// A fixed port is found by its number alone. After it is renamed, the running task still uses
    /// the reservation with the old name, so no second one could be made.
    #[must_use]
    pub fn assign_ports(
        &self,
        held: &BTreeMap<u64, String>,
        used: &BTreeMap<u64, String>,
    ) -> BTreeMap<String, u64> {
        let is_fixed = |number: u64| self.fixed_ports.values().any(|it| u64::from(*it) == number);
        let number = |name: &String| match self.fixed_port(name) {
            Some(number) => held.contains_key(&number).then_some(number),
            None => {
                let own = held.iter().filter(|(it, label)| *label == name && !is_fixed(**it));
                own.map(|(number, _)| *number).min_by_key(|it| !used.contains_key(it))
            }
        };
        self.ports.iter().filter_map(|name| Some((name.clone(), number(name)?))).collect()
    }
}
