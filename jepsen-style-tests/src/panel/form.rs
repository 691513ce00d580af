//! A form of a page, filled in and encoded as a browser does it.

use super::html::{Element, elements, unescape};

const BOUNDARY: &str = "----holdfast-test-boundary";

/// A form with one of its buttons chosen.
#[derive(Clone, Debug)]
pub struct Form {
    /// `GET` or `POST`.
    pub method: String,
    /// The path that it is sent to.
    pub action: String,
    /// The text of the button.
    pub button: String,
    /// Names and values that will be sent, hidden fields included.
    pub fields: Vec<(String, String)>,
    /// Name and type of every control, such as `text`, `hidden`, `textarea` or `select`.
    pub controls: Vec<(String, String)>,
    files: Vec<(String, String, Vec<u8>)>,
    is_multipart: bool,
}

impl Form {
    /// One value for each button of each form of the page at `path`.
    pub(super) fn all(html: &str, path: &str) -> Vec<Form> {
        let mut forms = Vec::new();
        for element in elements(html).filter(|element| element.tag == "form") {
            for button in elements(element.inner()).filter(|element| element.tag == "button") {
                let action = button.attribute("formaction").or(element.attribute("action"));
                let mut form = Form {
                    method: element.attribute("method").unwrap_or("get".into()).to_uppercase(),
                    action: action.filter(|action| !action.is_empty()).unwrap_or(path.into()),
                    button: button.text(),
                    fields: Vec::new(),
                    controls: Vec::new(),
                    files: Vec::new(),
                    is_multipart: element.attribute("enctype").as_deref() == Some("multipart/form-data"),
                };
                elements(element.inner()).for_each(|control| form.read(control));
                let value = button.attribute("value").unwrap_or_default();
                form.fields.extend(button.attribute("name").map(|name| (name, value)));
                forms.push(form);
            }
        }
        forms
    }

    fn read(&mut self, control: Element<'_>) {
        let (Some(name), None) = (control.attribute("name"), control.attribute("disabled")) else { return };
        let kind = match control.tag {
            "input" => control.attribute("type").unwrap_or("text".into()),
            "textarea" | "select" => control.tag.into(),
            _ => return,
        };
        let value = control.attribute("value");
        let inner = control.inner();
        let value = match kind.as_str() {
            "checkbox" | "radio" => control.attribute("checked").map(|_| value.unwrap_or("on".into())),
            "textarea" => Some(unescape(inner.strip_prefix('\n').unwrap_or(inner))),
            "select" => elements(inner)
                .filter(|element| element.tag == "option")
                .min_by_key(|option| option.attribute("selected").is_none())
                .map(|option| option.attribute("value").unwrap_or(option.text())),
            "file" => {
                self.files.push((name.clone(), String::new(), Vec::new()));
                None
            }
            _ => Some(value.unwrap_or_default()),
        };
        self.fields.extend(value.map(|value| (name.clone(), value)));
        self.controls.push((name, kind));
    }

    /// Whether the form has this control.
    pub fn has(&self, name: &str) -> bool {
        self.controls.iter().any(|(control, _)| control == name)
    }

    /// The first value that a field would send.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    /// Replaces the value of a control, which must exist.
    #[track_caller]
    pub fn set(self, name: &str, value: &str) -> Form {
        assert!(self.has(name), "no field {name:?} in {self:?}");
        self.without(name).with(name, value)
    }

    /// Adds a value: another tick of a group, or a field that the page does not offer.
    pub fn with(mut self, name: &str, value: &str) -> Form {
        self.fields.push((name.into(), value.into()));
        self
    }

    /// Leaves a field out, or unticks a box.
    pub fn without(mut self, name: &str) -> Form {
        self.fields.retain(|(field, _)| field != name);
        self
    }

    /// Chooses a file to upload.
    #[track_caller]
    pub fn upload(mut self, name: &str, file_name: &str, content: &[u8]) -> Form {
        assert!(self.has(name) && self.is_multipart, "no upload {name:?} in {self:?}");
        self.files.retain(|(field, ..)| field != name);
        self.files.push((name.into(), file_name.into(), content.into()));
        self
    }

    pub(super) fn query(&self) -> String {
        serde_urlencoded::to_string(&self.fields).expect("pairs of strings")
    }

    /// The content type and the body.
    pub(super) fn encode(&self) -> (String, Vec<u8>) {
        if !self.is_multipart {
            return ("application/x-www-form-urlencoded".into(), self.query().into());
        }
        let head = format!("--{BOUNDARY}\r\nContent-Disposition: form-data");
        let mut body = Vec::new();
        for (name, value) in &self.fields {
            body.extend(format!("{head}; name=\"{name}\"\r\n\r\n{value}\r\n").bytes());
        }
        for (name, file, content) in &self.files {
            let file = file.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A");
            body.extend(format!("{head}; name=\"{name}\"; filename=\"{file}\"\r\n").bytes());
            body.extend(b"Content-Type: application/octet-stream\r\n\r\n");
            body.extend(content);
            body.extend(b"\r\n");
        }
        body.extend(format!("--{BOUNDARY}--\r\n").bytes());
        (format!("multipart/form-data; boundary={BOUNDARY}"), body)
    }
}
