//! Forms that keep what was typed, and show errors and conflicting changes.
//!
//! A page always builds its forms from the stored values. The form whose action is the posted path
//! then shows the typed values instead. After a conflict it compares the two.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_tenancy::Version;
use holdfast_tenancy::unicode::readable;
use maud::{Markup, Render, html};

use super::failure::{Failure, Kind};
use super::input::Fields;
use super::ui;

/// The hidden field that proves that a form came from this site.
pub(super) const TOKEN_FIELD: &str = "form_token";
/// The hidden field with the version that the user saw.
pub(super) const VERSION_FIELD: &str = "version";
/// The hidden field by which a form that is sent again is known.
pub(super) const ID_FIELD: &str = "form_id";

/// The state that all forms of one response share.
#[derive(Default)]
pub(super) struct FormState {
    pub(super) token: String,
    /// The path of the request, if it is a POST.
    pub(super) posted_to: Option<String>,
    pub(super) typed: Fields,
    pub(super) rejection: OnceLock<Failure>,
    pub(super) rendered: Mutex<RenderedFields>,
}

/// Notes on the fields that a page has rendered, for the summary above them.
#[derive(Default)]
pub(super) struct RenderedFields {
    ids: BTreeSet<String>,
    /// Element id and label of each field of the posted form.
    posted: BTreeMap<String, (String, String)>,
    /// Label, stored value and typed value, where the two differ.
    differences: Vec<[String; 3]>,
}

impl FormState {
    /// Renders the reason for a rejection. Call it after the forms were rendered.
    pub(super) fn summary(&self) -> Option<Markup> {
        let failure = self.rejection.get()?;
        let rendered = lock(&self.rendered);
        if self.has_conflict() {
            return Some(comparison(&rendered.differences));
        }
        Some(html! {
            div.callout.bad role="alert" {
                h2 { "There is a problem" }
                @if failure.errors.is_empty() { p { (ui::prose(&failure.detail)) } } @else {
                    ul { @for error in &failure.errors { li {
                        @match rendered.posted.get(&error.field).or(rendered.posted.get(root(&error.field))) {
                            Some((id, label)) => { a href={ "#" (id) } { (label) } ": " }
                            None => {}
                        }
                        (ui::prose(&error.message))
                    } } }
                }
            }
        })
    }

    fn has_conflict(&self) -> bool {
        self.rejection
            .get()
            .is_some_and(|failure| matches!(failure.kind, Kind::Changed | Kind::VersionRequired))
    }
}

/// Returns `hosts` for `hosts[1].port`.
fn root(field: &str) -> &str {
    field.split(['.', '[']).next().unwrap_or(field)
}

fn comparison(differences: &[[String; 3]]) -> Markup {
    let cell = |text: &String| html! { @if text.is_empty() { em { "empty" } } @else { (text) } };
    let rows: Vec<Vec<Markup>> = differences.iter().map(|row| row.iter().map(cell).collect()).collect();
    html! {
        div.callout.warn.comparison role="alert" {
            h2 { "Somebody changed this meanwhile" }
            @if rows.is_empty() {
                p { "Your change was not saved. Check the present state below, and submit again if you still want it." }
            } @else {
                p { "Your change was not saved. Your entries are still in the form: submit it again to replace what is stored now." }
                (ui::table("Differences", &["Field", "Stored now", "You entered"], rows))
            }
        }
    }
}

/// A form with its stored values.
pub struct Form {
    state: Arc<FormState>,
    action: String,
    stored: BTreeMap<String, Vec<String>>,
    version: Option<String>,
    id: Option<String>,
}

impl Form {
    pub(super) fn new(state: Arc<FormState>, action: &str) -> Form {
        Form { state, action: action.into(), stored: BTreeMap::new(), version: None, id: None }
    }

    /// Sets the stored value of a field.
    pub fn with(self, name: &str, value: impl ToString) -> Form {
        self.with_all(name, [value])
    }

    /// Sets the stored state of a checkbox.
    pub fn with_flag(self, name: &str, is_checked: bool) -> Form {
        self.with_all(name, is_checked.then_some("on"))
    }

    /// Sets the stored choices of a group of checkboxes.
    pub fn with_all(mut self, name: &str, values: impl IntoIterator<Item = impl ToString>) -> Form {
        self.stored.insert(name.into(), values.into_iter().map(|value| value.to_string()).collect());
        self
    }

    /// Sets the version of the stored values.
    pub fn version(mut self, version: &Version) -> Form {
        // The newer version is handed out only together with the comparison.
        let seen = self.state.typed.get(VERSION_FIELD);
        let keeps_seen = self.was_posted() && !self.state.has_conflict() && !seen.is_empty();
        self.version = Some(if keeps_seen { seen.into() } else { version.to_string() });
        self
    }

    /// Lets the form take effect only once. Needed where its answer is a page, which a reload posts again.
    pub fn once(self) -> Form {
        let id = (0..4).map(|_| format!("{:08x}", clock::random())).collect();
        Form { id: Some(id), ..self }
    }

    /// True if this request posted this form.
    pub fn was_posted(&self) -> bool {
        self.state.posted_to.as_deref() == self.action.split(['?', '#']).next()
    }

    /// Renders the form around its fields and buttons.
    pub fn post(&self, body: Markup) -> Markup {
        self.element(None, body)
    }

    /// Renders a form that is a single button.
    pub fn button(&self, label: &str) -> Markup {
        self.element(Some("inline"), html! { button type="submit" { (label) } })
    }

    /// Renders the question before a destructive act.
    pub fn confirm(&self, consequences: Markup, label: &str, cancel: &str) -> Markup {
        let buttons = html! { (ui::submit_danger(label)) (ui::link_button(cancel, "Cancel")) };
        ui::card("", self.post(html! { (consequences) (ui::actions(buttons)) }))
    }

    /// Starts a one-line text field.
    pub fn input(&self, name: &str, label: &str) -> Field<'_> {
        self.field(name, label, Control::Input("text"), Vec::new())
    }

    /// Starts a field for a mail address.
    pub fn email(&self, name: &str, label: &str) -> Field<'_> {
        self.input(name, label).kind("email")
    }

    /// Starts a password field, whose value is never sent back.
    pub fn password(&self, name: &str, label: &str) -> Field<'_> {
        self.input(name, label).kind("password")
    }

    /// Starts a field for a file.
    pub fn file(&self, name: &str, label: &str) -> Field<'_> {
        self.input(name, label).kind("file")
    }

    /// Starts a field for several lines.
    pub fn textarea(&self, name: &str, label: &str) -> Field<'_> {
        self.field(name, label, Control::Textarea, Vec::new())
    }

    /// Starts a single checkbox.
    pub fn checkbox(&self, name: &str, label: &str) -> Field<'_> {
        self.field(name, label, Control::Checkbox, Vec::new())
    }

    /// Starts a drop-down list of values with their labels.
    pub fn select(
        &self,
        name: &str,
        label: &str,
        choices: &[(impl AsRef<str>, impl AsRef<str>)],
    ) -> Field<'_> {
        self.field(name, label, Control::Select, owned(choices))
    }

    /// Starts a group of radio buttons.
    pub fn radios(
        &self,
        name: &str,
        label: &str,
        choices: &[(impl AsRef<str>, impl AsRef<str>)],
    ) -> Field<'_> {
        self.field(name, label, Control::Group("radio"), owned(choices))
    }

    /// Starts a group of checkboxes.
    pub fn checkboxes(
        &self,
        name: &str,
        label: &str,
        choices: &[(impl AsRef<str>, impl AsRef<str>)],
    ) -> Field<'_> {
        self.field(name, label, Control::Group("checkbox"), owned(choices))
    }

    fn field(&self, name: &str, label: &str, control: Control, choices: Vec<(String, String)>) -> Field<'_> {
        let name = name.into();
        let label = label.into();
        Field { form: self, name, label, control, choices, options: FieldOptions::default() }
    }

    fn element(&self, class: Option<&str>, body: Markup) -> Markup {
        let encoding = body.0.contains("type=\"file\"").then_some("multipart/form-data");
        html! {
            form method="post" action=(self.action) class=[class] enctype=[encoding] novalidate {
                (ui::hidden(TOKEN_FIELD, &self.state.token))
                @if let Some(version) = &self.version { (ui::hidden(VERSION_FIELD, version)) }
                @if let Some(id) = &self.id { (ui::hidden(ID_FIELD, id)) }
                (body)
            }
        }
    }
}

fn owned(choices: &[(impl AsRef<str>, impl AsRef<str>)]) -> Vec<(String, String)> {
    choices.iter().map(|(value, label)| (value.as_ref().into(), label.as_ref().into())).collect()
}

#[derive(Clone, Copy, PartialEq)]
enum Control {
    Input(&'static str),
    Textarea,
    Checkbox,
    Select,
    Group(&'static str),
}

#[derive(Default)]
struct FieldOptions {
    hint: Option<String>,
    is_optional: bool,
    autocomplete: Option<&'static str>,
    input_mode: Option<&'static str>,
    rows: Option<u32>,
    is_mono: bool,
}

/// A control with its label, hint and errors.
pub struct Field<'a> {
    form: &'a Form,
    name: String,
    label: String,
    control: Control,
    choices: Vec<(String, String)>,
    options: FieldOptions,
}

impl Field<'_> {
    /// Adds an explanation below the label.
    pub fn hint(mut self, text: impl Into<String>) -> Self {
        self.options.hint = Some(readable(&text.into()).into_owned());
        self
    }

    /// Says that the field may stay empty.
    pub fn optional(mut self) -> Self {
        self.options.is_optional = true;
        self
    }

    /// Tells browsers and password managers what to fill in.
    pub fn autocomplete(mut self, purpose: &'static str) -> Self {
        self.options.autocomplete = Some(purpose);
        self
    }

    /// Sets the `type` of the input.
    pub fn kind(mut self, kind: &'static str) -> Self {
        self.control = Control::Input(kind);
        self
    }

    /// Asks phones for a keypad.
    pub fn numeric(mut self) -> Self {
        self.options.input_mode = Some("numeric");
        self
    }

    /// Asks phones for a keypad with a decimal point.
    pub fn decimal(mut self) -> Self {
        self.options.input_mode = Some("decimal");
        self
    }

    /// Sets the height of a text area.
    pub fn rows(mut self, rows: u32) -> Self {
        self.options.rows = Some(rows);
        self
    }

    /// Uses a fixed-width font.
    pub fn mono(mut self) -> Self {
        self.options.is_mono = true;
        self
    }

    fn values(&self) -> Vec<String> {
        match self.control {
            Control::Input("password" | "file") => Vec::new(),
            _ if self.options.autocomplete == Some("one-time-code") => Vec::new(),
            _ if self.form.was_posted() => self.form.state.typed.all(&self.name),
            _ => self.form.stored.get(&self.name).cloned().unwrap_or_default(),
        }
    }

    fn errors(&self) -> Vec<&str> {
        let failure = self.form.state.rejection.get().filter(|_| self.form.was_posted());
        let errors = failure.into_iter().flat_map(|failure| &failure.errors);
        let own = errors.filter(|error| error.field == self.name || root(&error.field) == self.name);
        own.map(|error| error.message.as_str()).collect()
    }

    /// Writes values as the user sees them.
    fn in_words(&self, values: &[String]) -> String {
        match self.control {
            Control::Checkbox => if values.is_empty() { "No" } else { "Yes" }.into(),
            Control::Input(_) | Control::Textarea => values.concat().trim().replace("\r\n", "\n"),
            Control::Select | Control::Group(_) => {
                let chosen = self.choices.iter().filter(|(value, _)| values.contains(value));
                chosen.map(|(_, label)| label.as_str()).collect::<Vec<_>>().join("\n")
            }
        }
    }

    /// Notes the field for the summary, and returns an id that is unique on the page.
    fn register(&self, values: &[String]) -> String {
        let mut rendered = lock(&self.form.state.rendered);
        let id = if rendered.ids.contains(&self.name) {
            format!("{}-{}", self.name, rendered.ids.len())
        } else {
            self.name.clone()
        };
        rendered.ids.insert(id.clone());
        if self.form.was_posted() {
            rendered.posted.insert(self.name.clone(), (id.clone(), self.label.clone()));
            let stored = self.form.stored.get(&self.name).map(|stored| self.in_words(stored));
            let typed = self.in_words(values);
            if let Some(stored) = stored.filter(|stored| *stored != typed) {
                rendered.differences.push([self.label.clone(), stored, typed]);
            }
        }
        id
    }
}

impl Render for Field<'_> {
    fn render(&self) -> Markup {
        let Field { name, options, choices, .. } = self;
        let values = self.values();
        let errors = self.errors();
        let id = self.register(&values);
        let invalid = (!errors.is_empty()).then_some("true");
        let hint_id = format!("{id}-hint");
        let error_id = format!("{id}-error");
        let note_ids =
            options.hint.iter().map(|_| hint_id.as_str()).chain(invalid.map(|_| error_id.as_str()));
        let note_ids = Some(note_ids.collect::<Vec<_>>().join(" ")).filter(|ids| !ids.is_empty());
        let notes = html! {
            @if let Some(hint) = &options.hint { p.hint id=(hint_id) { (ui::prose(hint)) } }
            @if invalid.is_some() { p.error id=(error_id) { (ui::prose(&errors.join(" "))) } }
        };
        let label = html! { (self.label) @if options.is_optional { span.muted { " (optional)" } } };
        let class = options.is_mono.then_some("mono");
        let labelled = |control: Markup| html! { div.field { label for=(id) { (label) } (notes) (control) } };
        match self.control {
            Control::Input(kind) => labelled(html! {
                input type=(kind) id=(id) name=(name) value=[values.first()] class=[class]
                    autocomplete=[options.autocomplete] inputmode=[options.input_mode] spellcheck="false"
                    autocapitalize="none" required[!options.is_optional] aria-invalid=[invalid]
                    aria-describedby=[note_ids];
            }),
            Control::Textarea => labelled(html! {
                textarea id=(id) name=(name) rows=(options.rows.unwrap_or(4)) class=[class] spellcheck="false"
                    autocapitalize="none" required[!options.is_optional] aria-invalid=[invalid]
                    aria-describedby=[note_ids] {
                    // Browsers drop a line break after the start tag, which would shift line numbers.
                    @if let Some(text) = values.first() { @if text.starts_with(['\r', '\n']) { "\n" } (text) }
                }
            }),
            Control::Select => labelled(html! {
                select id=(id) name=(name) aria-invalid=[invalid] aria-describedby=[note_ids] {
                    @for (value, text) in choices { option value=(value) selected[values.contains(value)] { (text) } }
                }
            }),
            Control::Checkbox => html! {
                div.field {
                    label.choice for=(id) {
                        input type="checkbox" id=(id) name=(name) value="on" checked[!values.is_empty()]
                            aria-invalid=[invalid] aria-describedby=[note_ids];
                        span { (self.label) }
                    }
                    (notes)
                }
            },
            Control::Group(kind) => html! {
                fieldset.field id=(id) aria-describedby=[note_ids] {
                    legend { (label) }
                    (notes)
                    @for (value, text) in choices {
                        label.choice {
                            input type=(kind) name=(name) value=(value) checked[values.contains(value)];
                            span { (text) }
                        }
                    }
                }
            },
        }
    }
}
