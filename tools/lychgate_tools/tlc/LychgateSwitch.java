import java.lang.management.ManagementFactory;
import java.util.*;
import tlc2.tool.Action;
import tlc2.tool.StateVec;
import tlc2.tool.TLCState;
import tlc2.tool.impl.FastTool;
import tlc2.util.FP64;
import tlc2.value.impl.BoolValue;
import tlc2.value.impl.IntValue;
import tlc2.value.impl.Value;
import util.SimpleFilenameToStream;

/**
 * Checks the safety properties of many mutants with TLC's evaluator; check/switches.py says how.
 * It takes the root module, whether a deadlock is an error, and for each mutant how many states of
 * its own it may have. It prints one line for the control (mutant 0) and one for each mutant.
 * helper.py compiles this file on first use. FastTool is TLC's own class, unchanged.
 */
public final class LychgateSwitch {
  private static final BitSet asked = new BitSet(); // switches, since an evaluation began
  private static final Map<BitSet, BitSet> interned = new HashMap<>();
  private static final Map<Long, Node> known = new HashMap<>(); // the states of the control
  private static final Node[] NONE = {};
  private static final long NANOS_PER_STATE = 5_000_000;
  private static FastTool tool;
  private static Action[] actions;
  private static BitSet atStart; // switches that TLC asked for while it read the specification
  private static boolean deadlock, reached, cached;
  private static int mutant;
  private static long graph, controlGraph, controlNanos;

  /** A state. The control notes what it found there, and which switches that depended on. */
  static final class Node {
    TLCState state;
    long id;
    Node[][] next; // per action
    BitSet[] byAction, byInvariant;
    Map<Long, BitSet> byStep; // action properties, per successor
  }

  /** TLC calls this in place of the operator of the same name. */
  public static Value LychgateOn(IntValue number) {
    asked.set(number.val);
    reached |= number.val == mutant;
    return number.val == mutant ? BoolValue.ValTrue : BoolValue.ValFalse;
  }

  public static void main(String[] words) {
    FP64.Init(0);
    deadlock = Boolean.parseBoolean(words[1]);
    String control = outcome(words[0], 0);
    say(control);
    if (!control.equals("same")) System.exit(0);
    controlNanos = nanos();
    BitSet again = (BitSet) atStart.clone();
    for (mutant = 1; mutant < words.length - 1; mutant++) {
      if (again.get(mutant)) continue;
      String said = outcome(null, Long.parseLong(words[mutant + 1]));
      if (cached) again.set(mutant);
      else say(said);
    }
    // TLC evaluates constant expressions once. A mutant inside one needs a TLC of its own.
    known.replaceAll((id, node) -> null);
    for (mutant = again.nextSetBit(1); mutant > 0; mutant = again.nextSetBit(mutant + 1)) {
      say(outcome(words[0], Long.parseLong(words[mutant + 1])));
    }
    System.exit(0);
  }

  private static long nanos() {
    return ManagementFactory.getThreadMXBean().getCurrentThreadCpuTime();
  }

  private static void say(String outcome) {
    System.out.println("\n@!@!@MUTANT " + mutant + " " + outcome);
  }

  /** Returns the outcome of the current mutant. If root is given, TLC first reads it again. */
  private static String outcome(String root, long statesMax) {
    reached = mutant == 0;
    cached = false;
    try {
      if (root != null) {
        tool = new FastTool(root, "MODEL", new SimpleFilenameToStream());
        actions = tool.getActions();
        atStart = (BitSet) asked.clone();
      }
      String trouble = search(statesMax);
      if (mutant == 0) controlGraph = graph;
      if (trouble != null) return trouble;
      return !reached ? "unreached" : graph == controlGraph ? "same" : "differs";
    } catch (RuntimeException | StackOverflowError error) {
      return "noticed evaluation";
    }
  }

  /** Searches breadth first, as TLC does. Returns what ended the search early, or null. */
  private static String search(long statesMax) {
    // States may also grow in size without end, so the processor time has a limit as well.
    long end = nanos() + 2 * controlNanos + statesMax * NANOS_PER_STATE;
    Set<Long> seen = new HashSet<>();
    Deque<Node> queue = new ArrayDeque<>();
    graph = 0;
    for (Node first : nodes(tool.getInitStates())) {
      String trouble = violated(tool.getImpliedInits(), tool.getImpliedInitNames(), first, first);
      if (trouble != null) return trouble;
      if (seen.add(first.id)) queue.add(first);
    }
    while (!queue.isEmpty()) {
      Node from = queue.remove();
      String trouble = invariants(from);
      if (trouble != null) return trouble;
      if (!tool.isInModel(from.state)) continue;
      Set<Long> targets = new HashSet<>(), edges = new HashSet<>();
      for (int action = 0; action < actions.length; action++) {
        for (Node to : successors(from, action)) {
          if (targets.add(to.id) && (trouble = step(from, to)) != null) return trouble;
          if (to.id == from.id || !tool.isInActions(from.state, to.state)) continue;
          edges.add(to.id + String.valueOf(actions[action].getName()).hashCode());
          if (seen.add(to.id)) queue.add(to);
        }
      }
      if (deadlock && targets.isEmpty()) return "noticed deadlock";
      if (!known.containsKey(from.id) && (--statesMax < 0 || nanos() > end)) return "endless";
      // Neither steps that change nothing nor second ways to a state tell two graphs apart.
      graph += from.id;
      for (long edge : edges) graph += (from.id | 1) * Long.rotateLeft(edge, 32);
    }
    return null;
  }

  private static Node[] successors(Node from, int action) {
    if (stands(from.byAction[action])) return from.next[action];
    Node[] next = nodes(tool.getNextStates(actions[action], from.state));
    from.byAction[action] = noted(from.byAction[action]);
    if (mutant == 0) from.next[action] = next;
    return next;
  }

  private static String invariants(Node node) {
    for (int k = 0; k < node.byInvariant.length; k++) {
      if (stands(node.byInvariant[k])) continue;
      if (!tool.isValid(tool.getInvariants()[k], node.state)) {
        return "noticed " + tool.getInvNames()[k];
      }
      node.byInvariant[k] = noted(node.byInvariant[k]);
    }
    return null;
  }

  private static String step(Node from, Node to) {
    if (stands(from.byStep.get(to.id))) return null;
    String trouble = violated(tool.getImpliedActions(), tool.getImpliedActNames(), from, to);
    from.byStep.compute(to.id, (id, old) -> noted(old));
    return trouble;
  }

  private static String violated(Action[] formulas, String[] names, Node from, Node to) {
    for (int k = 0; k < formulas.length; k++) {
      if (!tool.isValid(formulas[k], from.state, to.state)) return "noticed " + names[k];
    }
    return null;
  }

  /** Returns true if the control made the next evaluation without reading this switch. */
  private static boolean stands(BitSet before) {
    if (before != null && !before.get(mutant)) return true;
    asked.clear();
    return false;
  }

  /** Returns the switches that the control read in the evaluation that has just ended. */
  private static BitSet noted(BitSet before) {
    if (mutant == 0) return interned.computeIfAbsent((BitSet) asked.clone(), same -> same);
    cached |= before != null && !asked.get(mutant); // TLC has kept a value of the control
    return before;
  }

  private static Node[] nodes(StateVec states) {
    Node[] found = states.size() == 0 ? NONE : new Node[states.size()];
    for (int k = 0; k < found.length; k++) {
      TLCState state = states.elementAt(k);
      if (!tool.isGoodState(state)) throw new IllegalStateException("a variable has no value");
      state.deepNormalize();
      long id = state.fingerPrint();
      found[k] = known.get(id);
      if (found[k] != null) continue;
      Node node = found[k] = new Node();
      node.state = state;
      node.id = id;
      node.next = new Node[actions.length][];
      node.byAction = new BitSet[actions.length];
      node.byInvariant = new BitSet[tool.getInvariants().length];
      node.byStep = new HashMap<>();
      if (mutant == 0) known.put(id, node);
    }
    return found;
  }
}
