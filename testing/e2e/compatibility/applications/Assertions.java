import java.util.Objects;
import java.util.function.BooleanSupplier;

/** The assertions of the Java tests, which run without a test framework. */
final class Assertions {
  private Assertions() {}

  static void assertEquals(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) {
      throw new AssertionError("expected " + expected + ", but got " + actual);
    }
  }

  /** Waits for a condition. The test's runner enforces the timeout. */
  static void await(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(10);
    }
  }
}
