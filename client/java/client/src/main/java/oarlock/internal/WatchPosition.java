package oarlock.internal;

/** The place at which a watch resumes. */
final class WatchPosition {
    /** The first revision that was not received; 0 until it is known. */
    long nextRevision;

    Json request(Json target) {
        return Json.object("create", target.with("watch_id", 1, "start_revision", nextRevision, "heartbeat", true));
    }

    void advance(Json frame) {
        if (frame.has("events")) nextRevision = frame.get("events").number("through_revision") + 1;
        if (frame.get("resync").flag("last")) nextRevision = frame.get("resync").number("revision") + 1;
        if (frame.has("progress")) nextRevision = Math.max(nextRevision, frame.get("progress").number("through_revision") + 1);
    }
}
