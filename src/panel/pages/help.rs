//! The pages of the customers' manual. They need no login, because some readers have lost theirs.

use crate::manual::{self, PAGES};
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/help", contents).public();
    routes.page("/help/{topic}", topic).public();
}

async fn contents(_: Context) -> PageResult {
    let list = html! { ul.tiles { @for page in PAGES { li {
        a href={ "/help/" (page.name) } { strong { (page.title()) } }
        div.small.muted { (page.about) }
    } } } };
    Screen::new("Help", ui::card("", list)).ok()
}

async fn topic(cx: Context) -> PageResult {
    let page = manual::Page::find(cx.param("topic")).ok_or_else(Failure::not_found)?;
    let body = html! { article.card.manual { (page.render(&cx.site().name)) } };
    Screen::new(page.title(), body).actions(ui::link_button("/help", "All topics")).ok()
}
