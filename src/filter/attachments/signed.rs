//! Pure. Opens the content within an S/MIME signature (RFC 8551 §3.5.2). It verifies nothing.

use yasna::{ASN1Error, ASN1ErrorKind, BERReader, Tag};

use super::parts;
use super::search::{File, Open, Quote, Search};

fn read_content(reader: BERReader<'_, '_>) -> Result<Option<Vec<u8>>, ASN1Error> {
    reader.read_sequence(|fields| {
        fields.next().read_oid()?;
        fields.read_optional(|it| it.read_tagged(Tag::context(0), |it| it.read_bytes()))
    })
}

/// Returns the content, which a detached signature lacks. Fails if it cannot be read.
fn content(bytes: &[u8]) -> Option<Option<Vec<u8>>> {
    let mut found = None;
    let _stopped: Result<(), _> = yasna::parse_ber(bytes, |reader| {
        reader.read_sequence(|outer| {
            outer.next().read_oid()?;
            outer.next().read_tagged(Tag::context(0), |signed| {
                signed.read_sequence(|fields| {
                    fields.next().read_u8()?;
                    fields.next().read_set_of(|algorithm| algorithm.read_der().map(drop))?;
                    found = Some(read_content(fields.next())?);
                    // Certificates and signatures follow, whose faults hide no content.
                    Err(ASN1Error::new(ASN1ErrorKind::Extra))
                })
            })
        })
    });
    found
}

/// Searches the content as a message, and as a file such as `report.pdf.p7m`.
pub(super) fn open(search: &mut Search<'_>, file: &File<'_>, open: Open<'_>) -> Option<()> {
    search.spend(file.content.len())?;
    let Some(content) = content(file.content) else { return (search.quote == Quote::Cut).then_some(()) };
    let Some(content) = content else { return Some(()) };
    // clamd does not open it.
    search.note_unopened();
    let name = file.name.rsplit_once('.').map_or("", |it| it.0);
    open(search, File { name, content: &content });
    parts::walk(search, &content, open);
    Some(())
}
