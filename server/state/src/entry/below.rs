//! The stored state below the changes of an entry, without the span that the entry has cleared.

use crate::read_ahead::ReadAheadView;
use crate::record_head::RecordHead;
use crate::view::{ClearedSpan, View, VisitHead};
use bytes::Bytes;
use std::cell::RefCell;
use std::ops::ControlFlow;

/// Callback for the full key of a record, and the record in one of its [forms](RecordForm).
pub(super) type VisitForm<'v, R> = dyn FnMut(&[u8], &R) -> ControlFlow<()> + 'v;

/// The form in which a scan passes records: whole, or as heads.
pub(super) trait RecordForm {
    /// Scans a view for records of this form.
    fn scan(view: &dyn View, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, Self>);

    /// Visits a whole record in this form.
    fn visit(key: &[u8], whole: &Bytes, visit: &mut VisitForm<'_, Self>) -> ControlFlow<()>;
}

impl RecordForm for Bytes {
    fn scan(view: &dyn View, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, Self>) {
        view.scan(from, to, reverse, visit);
    }

    fn visit(key: &[u8], whole: &Bytes, visit: &mut VisitForm<'_, Self>) -> ControlFlow<()> {
        visit(key, whole)
    }
}

impl RecordForm for RecordHead {
    fn scan(view: &dyn View, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, Self>) {
        view.scan_heads(from, to, reverse, visit);
    }

    fn visit(key: &[u8], whole: &Bytes, visit: &mut VisitForm<'_, Self>) -> ControlFlow<()> {
        visit(key, &whole.clone().into())
    }
}

/// A view in which one span may be hidden.
pub(crate) struct StateBelow<'v> {
    pub(crate) view: &'v dyn View,
    pub(crate) cleared: Option<ClearedSpan>,
    /// The same records as in `view`, while the entry reads many of them in order.
    pub(crate) read_ahead: Option<Box<ReadAheadView<'v>>>,
    /// The last record whose value was omitted, with its key. A write needs it for its checks and again for the digest, and
    /// the store's cache has only whole records.
    last_large: RefCell<Option<Box<(Bytes, RecordHead)>>>,
}

impl View for StateBelow<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        if self.is_hidden(key) { None } else { self.stored().get(key) }
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, Bytes>) {
        self.scan_form(from, to, reverse, visit);
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        if self.is_hidden(key) {
            return None;
        }
        if let Some((_, head)) = self.last_large.borrow().as_deref().filter(|(last, _)| last == key) {
            return Some(head.clone());
        }

        let head = self.stored().head(key)?;
        if head.omitted.is_some() {
            self.last_large.replace(Some(Box::new((Bytes::copy_from_slice(key), head.clone()))));
        }
        Some(head)
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.scan_form(from, to, reverse, visit);
    }
}

impl<'v> StateBelow<'v> {
    pub(crate) fn new(view: &'v dyn View) -> Self {
        Self { view, cleared: None, read_ahead: None, last_large: RefCell::default() }
    }

    /// Returns the stored state, including the cleared span.
    fn stored(&self) -> &dyn View {
        match &self.read_ahead {
            Some(read_ahead) => &**read_ahead,
            None => self.view,
        }
    }

    fn is_hidden(&self, key: &[u8]) -> bool {
        self.cleared.as_ref().is_some_and(|cleared| cleared.contains(key))
    }

    fn scan_form<R: RecordForm>(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, R>) {
        let Some(cleared) = &self.cleared else { return R::scan(self.stored(), from, to, reverse, visit) };
        let mut parts = [(from, to.min(&cleared.from[..])), (from.max(&cleared.to[..]), to)];
        if reverse {
            parts.reverse();
        }
        let mut flow = ControlFlow::Continue(());
        for (from, to) in parts {
            if from < to && flow.is_continue() {
                R::scan(self.stored(), from, to, reverse, &mut |key, value| {
                    flow = visit(key, value);
                    flow
                });
            }
        }
    }
}

/// Merges the view's records and the overlay's in order; where both have a key, the overlay's value counts.
pub(super) fn merge<'a, R: RecordForm>(
    view: &dyn View,
    from: &[u8],
    to: &[u8],
    reverse: bool,
    own: impl Iterator<Item = (&'a Bytes, Option<&'a Bytes>)>,
    visit: &mut VisitForm<'_, R>,
) {
    let mut own = own.peekable();
    let mut stopped = false;
    R::scan(view, from, to, reverse, &mut |key, value| {
        let mut hidden = false;
        while let Some((own_key, new)) = own
            .next_if(|(own_key, _)| if reverse { own_key.as_ref() >= key } else { own_key.as_ref() <= key })
        {
            hidden |= own_key.as_ref() == key;
            if let Some(new) = new
                && R::visit(own_key, new, visit).is_break()
            {
                stopped = true;
                return ControlFlow::Break(());
            }
        }
        if !hidden && visit(key, value).is_break() {
            stopped = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    if stopped {
        return;
    }
    for (key, new) in own {
        if let Some(new) = new
            && R::visit(key, new, visit).is_break()
        {
            return;
        }
    }
}
