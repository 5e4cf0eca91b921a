//! Writes the text format of Prometheus, in which the samples of a metric stand together below its description.

use std::fmt::{Display, Write as _};

use ringkv_base::util::vec_map::VecMap;

/// Names and values of labels.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text of each metric, by name.
#[derive(Default)]
pub(super) struct Exposition(VecMap<&'static str, String>);

impl Exposition {
    /// Adds a sample of a counter, if the name ends in `_total`, or of a gauge.
    pub(super) fn add(&mut self, name: &'static str, help: &str, labels: Labels<'_>, value: impl Display) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        write_sample(self.metric(name, help, kind), name, labels, value);
    }

    /// Adds a histogram from upper bounds with their cumulative counts. The last bucket has all observations.
    pub(super) fn add_histogram(
        &mut self,
        name: &'static str,
        help: &str,
        label: (&str, &str),
        buckets: &[(u64, u64)],
        sum: u64,
    ) {
        let (text, bucket) = (self.metric(name, help, "histogram"), format!("{name}_bucket"));
        for (bound, count) in buckets {
            write_sample(text, &bucket, &[label, ("le", &bound.to_string())], count);
        }
        let count = buckets.last().map_or(0, |&(_, count)| count);
        write_sample(text, &bucket, &[label, ("le", "+Inf")], count);
        write_sample(text, &format!("{name}_sum"), &[label], sum);
        write_sample(text, &format!("{name}_count"), &[label], count);
    }

    pub(super) fn into_text(self) -> String {
        self.0.into_values().collect()
    }

    fn metric(&mut self, name: &'static str, help: &str, kind: &str) -> &mut String {
        self.0.get_or_insert_with(name, || format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"))
    }
}

fn write_sample(text: &mut String, name: &str, labels: Labels<'_>, value: impl Display) {
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escape(value))).collect();
    let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
    let _ = writeln!(text, "{name}{labels} {value}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_and_labels_escaped() {
        let mut exposition = Exposition::default();
        exposition.add("a_total", "A.", &[("l", "x\"} 1\n\\")], 1);
        exposition.add("b", "B.", &[], 0.5);
        exposition.add("a_total", "A.", &[("l", "y")], 2);
        let expected = [
            "# HELP a_total A.",
            "# TYPE a_total counter",
            r#"a_total{l="x\"} 1\n\\"} 1"#,
            r#"a_total{l="y"} 2"#,
            "# HELP b B.",
            "# TYPE b gauge",
            "b 0.5\n",
        ];
        assert_eq!(exposition.into_text(), expected.join("\n"));
    }
}
