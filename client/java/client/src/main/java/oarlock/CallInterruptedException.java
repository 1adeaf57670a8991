package oarlock;

/** The thread was interrupted during a call, and its interrupt flag stays set. An interrupted write may still happen. */
public class CallInterruptedException extends OarlockException {
    private static final long serialVersionUID = 1;

    /** Creates the exception. */
    public CallInterruptedException() {
        super("the thread was interrupted", "");
    }
}
