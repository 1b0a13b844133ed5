import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.*;
import tlc2.TLC;
import tlc2.TLCGlobals;
import tlc2.output.EC;
import tlc2.tool.Action;
import tlc2.util.IStateWriter;
import util.InternTable;
import util.SimpleFilenameToStream;
import util.UniqueString;

/**
 * Runs TLC again and again in one Java process: one line of arguments in, one run, one line out.
 * TLC's search and its evaluator are unchanged. The argument says whether this is the TLC whose
 * static fields `reset` knows. Any other TLC is good for one run.
 *
 * Series.class is kept next to this file, since a Java runtime has no compiler. After a change:
 *   javac --release 8 -g:none -cp tla2tools.jar Series.java
 * A test compares SOURCE, which begins the SHA-256 of all other lines, with both.
 */
public final class Series {
  public static final String SOURCE = "4ed496c2deb2d76ccfd04ed62cea8703";

  /** All classes that keep interned strings in constants. */
  private static final String[] KEEPERS = {
    "tla2sany.st.SyntaxTreeConstants", "tla2sany.st.Location", "tla2sany.semantic.ASTConstants",
    "tla2sany.semantic.Generator", "tlc2.tool.ToolGlobals", "tlc2.tool.Action", "tlc2.module.TLC",
  };

  public static void main(String[] words) throws Exception {
    boolean known = Boolean.parseBoolean(words[0]);
    UniqueString[] own = known ? ownStrings() : null;
    BufferedReader runs = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
    for (String line = runs.readLine(); line != null; line = runs.readLine()) {
      if (known) reset(own);
      System.out.println("@!@!@ENDRUN " + run(line.split("\t")) + " @!@!@");
      System.out.flush();
    }
    System.exit(0); // TLC leaves threads behind
  }

  private static int run(String[] arguments) throws Exception {
    TLC tlc = new TLC();
    if (!tlc.handleParameters(arguments)) return 1;
    tlc.setResolver(new SimpleFilenameToStream());
    Map<Action, Long> steps = countSteps(tlc);
    int code = tlc.process();
    if (code == EC.NO_ERROR && TLCGlobals.mainChecker != null) { // a simulation has none
      for (Action action : TLCGlobals.mainChecker.tool.getActions()) {
        if (!action.isDeclared()) continue;
        String name = action.getDeclaration().source() + " " + action.getName();
        System.out.println("@!@!@ACTION " + name + " " + steps.getOrDefault(action, 0L));
      }
    }
    return EC.ExitStatus.errorConstantToExitStatus(code);
  }

  /**
   * TLC tells its state writer of each step. Counting there costs next to nothing, while -coverage
   * counts every expression. A proxy, because the interface differs between versions of TLC.
   */
  private static Map<Action, Long> countSteps(TLC tlc) throws Exception {
    Map<Action, Long> steps = new IdentityHashMap<>();
    Field slot = field(TLC.class, "stateWriter");
    Object writer = slot.get(tlc);
    InvocationHandler counter = (proxy, method, given) -> {
      if (given != null && given[given.length - 1] instanceof Action) {
        steps.merge((Action) given[given.length - 1], 1L, Long::sum);
      }
      return method.invoke(writer, given);
    };
    Class<?>[] kinds = {IStateWriter.class};
    slot.set(tlc, Proxy.newProxyInstance(Series.class.getClassLoader(), kinds, counter));
    return steps;
  }

  /** The table of interned strings, with TLC's own strings and none of a specification. */
  private static UniqueString[] ownStrings() throws Exception {
    for (String keeper : KEEPERS) Class.forName(keeper);
    tla2sany.parser.Operator.VoidOperator();
    return (UniqueString[]) field(InternTable.class, "table").get(UniqueString.internTbl);
  }

  /**
   * Forget the last run. An interned string holds the slot of the variable or definition of its
   * name, and its number decides the order of sets, and so CHOOSE and the counter-example.
   */
  private static void reset(UniqueString[] own) throws Exception {
    int count = 0;
    for (UniqueString string : own) {
      if (string == null) continue;
      string.setLoc(-1);
      count++;
    }
    InternTable strings = UniqueString.internTbl = new InternTable(own.length);
    field(InternTable.class, "table").set(strings, own.clone());
    field(InternTable.class, "count").set(strings, count);
    field(InternTable.class, "tokenCnt").set(strings, count);
    UniqueString.setVariableCount(0);
    ((Map<?, ?>) field(tla2sany.parser.Operators.class, "DefinitionTable").get(null)).clear();
    ((Map<?, ?>) field(tla2sany.parser.Operators.class, "BuiltinTable").get(null)).clear();
    tlc2.value.impl.ModelValue.init();
    field(tlc2.tool.liveness.LiveWorker.class, "errFoundByThread").set(null, -1);
    // A liveness check closes a file twice. Its buffer would then be given to two files.
    field(tlc2.util.BufferedRandomAccessFile.class, "numAvailBuffs").set(null, 0);
    TLCGlobals.mainChecker = null;
  }

  private static Field field(Class<?> owner, String name) throws Exception {
    Field found = owner.getDeclaredField(name);
    found.setAccessible(true);
    return found;
  }
}
