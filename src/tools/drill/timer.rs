//! Pure. The systemd service and timer of a regular drill.

use anyhow::ensure;
use serde::Serialize;

#[derive(Serialize)]
pub struct Units {
    /// The name of both files, without the extension.
    pub name: String,
    pub service: String,
    pub timer: String,
}

/// Quotes a word of `ExecStart` (systemd.service(5), "Command lines").
fn quote(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.:=".contains(c)) {
        return word.into();
    }
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$"))
}

/// Builds the units that run `command` as `user` at the times of `calendar`, with the `variables`.
pub fn units(
    drill: &str,
    calendar: &str,
    user: &str,
    variables: &[String],
    command: &[String],
) -> anyhow::Result<Units> {
    let is_line = |text: &str| !text.trim().is_empty() && !text.contains(char::is_control);
    ensure!(is_line(calendar), "--on must be a systemd calendar time, such as \"Tue 10:00\"");
    ensure!(
        is_line(user) && command.iter().chain(variables).all(|word| is_line(word)),
        "an argument is empty or has a control character"
    );
    let command = command.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
    // `$` has no meaning in `Environment=`.
    let assign = |variable: &String| format!("Environment={}\n", quote(variable).replace("$$", "$"));
    let variables = String::from_iter(variables.iter().map(assign));
    let service = format!(
        "[Unit]\nDescription=Holdfast drill: {drill}\nWants=network-online.target\n\
         After=network-online.target\n\n[Service]\nType=oneshot\nUser={user}\n\
         StateDirectory=holdfast-drills\nWorkingDirectory=%S/holdfast-drills\n{variables}ExecStart={command}\n"
    );
    // Without `Persistent=`, a missed drill is not made up for at an unexpected time.
    let timer = format!(
        "[Unit]\nDescription=Regular Holdfast drill: {drill}\n\n[Timer]\nOnCalendar={calendar}\n\n\
         [Install]\nWantedBy=timers.target\n"
    );
    Ok(Units { name: format!("holdfast-drill-{drill}"), service, timer })
}
