//! Writes a tar archive of a few small files.

/// A file in an archive. It belongs to root.
pub struct ArchivedFile {
    /// The name, without a directory.
    pub name: &'static str,
    /// Permission bits.
    pub mode: u32,
    pub contents: Vec<u8>,
}

/// The archive of these files, all of which were changed at `modified`, in seconds since 1970.
pub fn tar(files: &[ArchivedFile], modified: u64) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for file in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(file.contents.len() as u64);
        header.set_mode(file.mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(modified);
        archive
            .append_data(&mut header, file.name, &file.contents[..])
            .expect("the name is short and relative");
    }
    archive.into_inner().expect("writing to memory succeeds")
}
