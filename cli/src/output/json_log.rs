//! Shell. Log records as JSON, one object on each line.

use std::fmt;
use std::io::{self, Write as _};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber, span};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

/// Like standard error and the logger, the format belongs to the whole process.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Makes JSON the format of all messages, and returns the layer that writes log events in it.
pub(super) fn enable() -> JsonLayer {
    IS_ENABLED.store(true, Relaxed);
    JsonLayer
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Writes a message for the user, which no log filter hides.
pub(super) fn write_message(level: Level, message: &str) {
    let mut fields = Fields::default();
    fields.set("message", message);
    fields.write(level, "ringkv");
}

/// Writes each event with its own fields and those of its spans.
pub(super) struct JsonLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for JsonLayer {
    fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, ctx: Context<'_, S>) {
        let Some(span) = ctx.span(id) else { return };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_event(&self, event: &Event<'_>, ctx: Context<'_, S>) {
        let mut fields = Fields::default();
        for span in ctx.event_scope(event).into_iter().flat_map(|scope| scope.from_root()) {
            if let Some(inherited) = span.extensions().get::<Fields>() {
                fields.0.extend(inherited.0.clone());
            }
        }
        event.record(&mut fields);
        fields.write(*event.metadata().level(), event.metadata().target());
    }
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// Completes the record, and writes it to standard error or else drops it.
    fn write(mut self, level: Level, module: &str) {
        let mut timestamp = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        self.set("timestamp", timestamp);
        self.set("level", level.as_str());
        // Events about handoffs have a field `target` of their own.
        self.set("module", module);
        let line = format!("{}\n", Value::Object(self.0));
        let _ = io::stderr().write_all(line.as_bytes());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field.name(), value);
    }
}
