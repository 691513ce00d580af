//! Pure. Takes the text of the cells out of an `.xlsx` workbook (ECMA-376).
//!
//! Libraries read the archive, its compression and the XML. Only the list of sheets, the shared
//! strings and the sheets are unpacked. Sizes that the archive declares are not believed: bytes,
//! rows and cells are counted as they appear.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, bail, ensure};
use miniz_oxide::inflate::{TINFLStatus, decompress_to_vec_with_limit};
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use rawzip::{CompressionMethod, ZipArchive, ZipSliceArchive};

use super::table::Row;

/// Most files of the archive that are searched for a part.
const PARTS_MAX: usize = 10_000;
const SHEETS_MAX: usize = 100;
/// Excel's last column, XFD.
const COLUMNS_MAX: usize = 16_384;
/// Most bytes in a cell. Excel allows 32,767 characters.
const CELL_BYTES_MAX: usize = 128 << 10;
/// Deepest nesting of elements.
const DEPTH_MAX: usize = 32;
const DAMAGED: &str =
    "it is a workbook or an archive, but no readable .xlsx file; save it as .xlsx or as CSV UTF-8";
const TOO_LARGE: &str = "delete all but the address columns, or save it as CSV UTF-8";

/// The amounts that a workbook may still take.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// Bytes of unpacked XML.
    pub(super) xml_bytes: usize,
    /// Bytes in all cells. Many cells may repeat one shared string.
    pub(super) text_bytes: usize,
    pub(super) rows: usize,
    /// Shared strings and cells, with the empty ones to the left of a filled one.
    pub(super) cells: usize,
}

fn spend(left: &mut usize, amount: usize, what: &str) -> anyhow::Result<()> {
    *left = left.checked_sub(amount).with_context(|| format!("the workbook has too {what}; {TOO_LARGE}"))?;
    Ok(())
}

pub(super) struct Sheet {
    pub(super) name: String,
    pub(super) is_hidden: bool,
    /// The rows that have text. Each has its number in the sheet as its line.
    pub(super) rows: Vec<Row>,
    /// The first row with a formula whose result the file lacks.
    pub(super) uncomputed: Option<u64>,
}

/// True if `bytes` begin like a ZIP archive.
pub(super) fn is_archive(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PK\x03\x04")
}

/// Returns the worksheets in the order of their tabs.
pub(super) fn sheets(bytes: &[u8], budget: Budget) -> anyhow::Result<Vec<Sheet>> {
    let archive = ZipArchive::from_slice(bytes).ok().context(DAMAGED)?;
    let mut workbook = Workbook { archive, budget, strings: String::new(), string_ends: vec![0] };
    let mut paths = BTreeMap::new();
    let mut strings_path = None;
    let mut tabs = Vec::new();
    walk(&workbook.part("xl/_rels/workbook.xml.rels")?, &mut |step| {
        if let Step::Open("Relationship", element) = step {
            let kind = attribute(element, "Type");
            let target = attribute(element, "Target");
            let path = target.strip_prefix('/').map_or_else(|| format!("xl/{target}"), String::from);
            match kind.rsplit('/').next() {
                Some("worksheet") => drop(paths.insert(attribute(element, "id"), path)),
                Some("sharedStrings") => strings_path = Some(path),
                _ => {}
            }
            ensure!(paths.len() <= SHEETS_MAX, "the workbook has more than {SHEETS_MAX} sheets; {TOO_LARGE}");
        }
        Ok(())
    })?;
    walk(&workbook.part("xl/workbook.xml")?, &mut |step| {
        // A chart has a tab, but is no worksheet.
        if let Step::Open("sheet", element) = step
            && let Some(path) = paths.remove(&attribute(element, "id"))
        {
            let is_hidden = attribute(element, "state").to_ascii_lowercase().ends_with("hidden");
            tabs.push((
                path,
                Sheet { name: attribute(element, "name"), is_hidden, rows: Vec::new(), uncomputed: None },
            ));
        }
        Ok(())
    })?;
    if let Some(path) = strings_path {
        workbook.read_strings(&path)?;
    }
    tabs.into_iter().map(|(path, sheet)| workbook.read_sheet(&path, sheet)).collect()
}

/// Packs the XML of shared strings and of one sheet's rows into a workbook, for tests and the fuzzer.
///
/// # Panics
/// Never: it writes to memory.
#[cfg(any(test, feature = "sim"))]
pub fn pack(strings: &str, rows: &str) -> Vec<u8> {
    use std::io::Write;

    let relations = "<Relationships><Relationship Id='a' Type='/worksheet' Target='/xl/one.xml'/>\
                     <Relationship Id='b' Type='/sharedStrings' Target='strings.xml'/></Relationships>";
    let parts = [
        ("xl/_rels/workbook.xml.rels", relations),
        ("xl/workbook.xml", "<workbook><sheets><sheet name='One' r:id='a'/></sheets></workbook>"),
        ("xl/strings.xml", &format!("<sst>{strings}</sst>")),
        ("xl/one.xml", &format!("<worksheet><sheetData>{rows}</sheetData></worksheet>")),
    ];
    let write = || -> anyhow::Result<Vec<u8>> {
        let mut archive = rawzip::ZipArchiveWriter::new(Vec::new());
        for (path, xml) in parts {
            let is_long = xml.len() > 10_000;
            let method = if is_long { CompressionMethod::DEFLATE } else { CompressionMethod::STORE };
            let (mut entry, config) = archive.new_file(path).compression_method(method).start()?;
            let mut counter = config.wrap(std::io::sink());
            counter.write_all(xml.as_bytes())?;
            if is_long {
                entry.write_all(&miniz_oxide::deflate::compress_to_vec(xml.as_bytes(), 1))?
            } else {
                entry.write_all(xml.as_bytes())?
            }
            entry.finish(counter.finish()?.1)?;
        }
        Ok(archive.finish()?)
    };
    write().expect("memory takes every write")
}

struct Workbook<'a> {
    archive: ZipSliceArchive<&'a [u8]>,
    budget: Budget,
    /// All shared strings, joined.
    strings: String,
    /// A zero, and then the end of each shared string.
    string_ends: Vec<usize>,
}

/// The cell that is being read.
#[derive(Default)]
struct Cell {
    column: usize,
    is_shared: bool,
    has_formula: bool,
    /// True if the cell has the type of a formula's text, which may be empty.
    is_computed_text: bool,
    text: String,
}

impl Workbook<'_> {
    /// Unpacks one file of the archive.
    fn part(&mut self, path: &str) -> anyhow::Result<String> {
        let mut entries = self.archive.entries().take(PARTS_MAX).map_while(Result::ok);
        let found = entries.find(|entry| entry.file_path().as_bytes().eq_ignore_ascii_case(path.as_bytes()));
        let header = found.context(DAMAGED)?;
        let entry = self.archive.get_entry(header.wayfinder()).ok().context(DAMAGED)?;
        let packed = entry.data();
        let left = &mut self.budget.xml_bytes;
        let bytes = match header.compression_method() {
            CompressionMethod::STORE => packed.to_vec(),
            CompressionMethod::DEFLATE => match decompress_to_vec_with_limit(packed, *left) {
                Ok(bytes) => bytes,
                Err(error) if error.status == TINFLStatus::HasMoreOutput => {
                    bail!("the workbook has too much content when it is unpacked; {TOO_LARGE}")
                }
                Err(_) => bail!(DAMAGED),
            },
            _ => bail!(DAMAGED),
        };
        spend(left, bytes.len().max(packed.len()), "much content when it is unpacked")?;
        ensure!(crc32fast::hash(&bytes) == header.crc32(), DAMAGED);
        String::from_utf8(bytes).ok().context(DAMAGED)
    }

    fn read_strings(&mut self, path: &str) -> anyhow::Result<()> {
        walk(&self.part(path)?, &mut |step| {
            match step {
                Step::Text(text) => self.strings += text,
                Step::Close("si") => {
                    spend(&mut self.budget.cells, 1, "many cells")?;
                    self.string_ends.push(self.strings.len());
                }
                _ => {}
            }
            Ok(())
        })
    }

    fn read_sheet(&mut self, path: &str, mut sheet: Sheet) -> anyhow::Result<Sheet> {
        let mut line = 0_u64;
        let mut cells = csv::StringRecord::new();
        let mut cell = Cell::default();
        // Rows and cells without a reference follow the one before.
        let mut next_column = 0;
        walk(&self.part(path)?, &mut |step| {
            match step {
                Step::Open("row", element) => {
                    line = attribute(element, "r").parse::<u32>().map_or(line + 1, u64::from);
                    next_column = 0;
                }
                Step::Open("c", element) => {
                    let column = column_of(&attribute(element, "r")).unwrap_or(next_column);
                    ensure!((next_column..COLUMNS_MAX).contains(&column), DAMAGED);
                    let kind = attribute(element, "t");
                    cell = Cell {
                        column,
                        is_shared: kind == "s",
                        is_computed_text: kind == "str",
                        ..Cell::default()
                    };
                    next_column = column + 1;
                }
                Step::Open("f", _) => cell.has_formula = true,
                Step::Text(text) => cell.text += text,
                Step::Close("c") => {
                    if cell.has_formula && cell.text.is_empty() && !cell.is_computed_text {
                        sheet.uncomputed.get_or_insert(line);
                    }
                    self.push(&std::mem::take(&mut cell), &mut cells)?;
                }
                Step::Close("row") if !cells.is_empty() => {
                    spend(&mut self.budget.rows, 1, "many rows")?;
                    sheet.rows.push(Row { line, cells: std::mem::take(&mut cells) });
                }
                _ => {}
            }
            Ok(())
        })?;
        Ok(sheet)
    }

    /// Adds a cell to its row, unless it is empty.
    fn push(&mut self, cell: &Cell, cells: &mut csv::StringRecord) -> anyhow::Result<()> {
        let text = if cell.is_shared && !cell.text.is_empty() {
            let ends = cell
                .text
                .trim()
                .parse()
                .ok()
                .and_then(|index: usize| self.string_ends.get(index..)?.first_chunk());
            let [start, end] = *ends.context(DAMAGED)?;
            &self.strings[start..end]
        } else {
            &*cell.text
        };
        if !text.is_empty() {
            ensure!(text.len() <= CELL_BYTES_MAX, "the workbook has too long a cell; {TOO_LARGE}");
            let gap = cell.column.saturating_sub(cells.len());
            spend(&mut self.budget.cells, gap + 1, "many cells")?;
            spend(&mut self.budget.text_bytes, text.len(), "much text")?;
            (0..gap).for_each(|_| cells.push_field(""));
            cells.push_field(&text.replace("_x000D_", "").replace('\r', ""));
        }
        Ok(())
    }
}

/// Returns the column of a reference such as `AB12`, from 0.
fn column_of(reference: &str) -> Option<usize> {
    let letters = reference.bytes().take_while(u8::is_ascii_uppercase).take(4);
    letters.fold(0, |number: usize, letter| number * 26 + usize::from(letter - b'A') + 1).checked_sub(1)
}

/// Returns an attribute's value, whatever its case and namespace. An absent one is empty.
fn attribute(element: &BytesStart<'_>, name: &str) -> String {
    let mut all = element.attributes();
    let found = all
        .with_checks(false)
        .map_while(Result::ok)
        .find(|it| it.key.local_name().into_inner().eq_ignore_ascii_case(name));
    found
        .and_then(|it| Some(it.normalized_value(XmlVersion::Implicit1_0).ok()?.into_owned()))
        .unwrap_or_default()
}

/// An event of a document. Names have no namespace.
enum Step<'e> {
    Open(&'e str, &'e BytesStart<'e>),
    /// A piece of a string or value.
    Text(&'e str),
    Close(&'e str),
}

/// Passes the elements of a document to `each`, with the text within `t` and `v`.
fn walk(xml: &str, each: &mut dyn FnMut(Step<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    // `rPh` holds the pronunciation of Japanese text.
    let mut depth = 0_usize;
    let mut is_text = false;
    let mut is_phonetic = false;
    loop {
        match reader.read_event().map_err(|_| anyhow!(DAMAGED))? {
            Event::Start(element) => {
                let name = element.local_name().into_inner();
                depth += 1;
                ensure!(depth <= DEPTH_MAX, DAMAGED);
                is_phonetic |= name == "rPh";
                is_text = matches!(name, "t" | "v") && !is_phonetic;
                each(Step::Open(name, &element))?;
            }
            Event::End(element) => {
                let name = element.local_name().into_inner();
                depth = depth.saturating_sub(1);
                is_text = false;
                is_phonetic &= name != "rPh";
                each(Step::Close(name))?;
            }
            Event::Text(text) if is_text => each(Step::Text(&text))?,
            Event::CData(text) if is_text => each(Step::Text(&text))?,
            Event::GeneralRef(name) if is_text => {
                let reference = format!("&{};", &*name);
                each(Step::Text(&quick_xml::escape::unescape(&reference).ok().context(DAMAGED)?))?;
            }
            Event::Eof if depth == 0 => return Ok(()),
            Event::Eof => bail!(DAMAGED),
            _ => {}
        }
    }
}
