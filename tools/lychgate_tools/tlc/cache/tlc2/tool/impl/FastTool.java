package tlc2.tool.impl;

import java.util.*;
import tla2sany.semantic.*;
import tlc2.tool.*;
import tlc2.tool.coverage.CostModel;
import tlc2.util.Context;
import tlc2.util.FP64;
import tlc2.value.IValue;
import tlc2.value.impl.BoolValue;
import tlc2.value.impl.Value;
import util.FilenameToStream;
import util.UniqueString;

/**
 * Takes the place of TLC's class of this name, which only forwards to the evaluator in Tool.
 *
 * Most evaluations find that an action is disabled or that a property holds, and read few variables
 * to find it. This class notes their values. Where the same values come again, the answer is the
 * same, and the evaluation is left out. Every successor and every violation still comes from TLC.
 *
 * Values are compared by fingerprint, as TLC compares states. For one worker, for our TLC, and for
 * specifications without side effects: runner.py sees to that. Compiled and compared like Series.
 */
public final class FastTool extends Tool {
  public static final String SOURCE = "22ff66a6beecb2857ff770be560a1d8d";

  private static final int NODES_MAX = 500_000; // some 100 MB; then nothing more is noted
  private static final int PRINTS_MAX = 10_000; // states that wait in the queue share many values

  /** A decision tree: which variable an evaluation reads next, and where each value leads. */
  private static final class Tree {
    UniqueString variable;
    boolean primed;
    Map<Long, Tree> byValue;
    boolean known; // an evaluation has ended here, with nothing to report
  }

  private final Map<Action, Tree> disabled = new IdentityHashMap<>();
  private final Map<SemanticNode, Map<Context, Tree>> holding = new IdentityHashMap<>();
  private final Map<IValue, Long> prints = new IdentityHashMap<>();
  private boolean outermost; // false inside a watched evaluation, and while TLC reads the modules
  private int nodes;

  public FastTool(String mainFile, String configFile, FilenameToStream resolver) {
    super(mainFile, configFile, resolver);
    for (Action action : getActions()) disabled.put(action, new Tree());
    for (Action property : getInvariants()) watch(property.pred, property.con);
    for (Action property : getImpliedActions()) watch(property.pred, property.con);
    outermost = true;
  }

  /** Each conjunct gets a tree of its own, since it reads fewer variables than the whole. */
  private void watch(SemanticNode formula, Context c) {
    OpApplNode call = formula instanceof OpApplNode ? (OpApplNode) formula : null;
    SymbolNode operator = call == null ? null : call.getOperator();
    if (call != null && operator.getName() == OP_cl) {
      for (SemanticNode conjunct : call.getArgs()) watch(conjunct, c);
    } else if (call != null && operator.getKind() == UserDefinedOpKind && operator.getArity() == 0
        && !((OpDefNode) operator).getInRecursive()) {
      watch(((OpDefNode) operator).getBody(), c);
    } else {
      holding.computeIfAbsent(formula, unused -> new IdentityHashMap<>()).put(c, new Tree());
    }
  }

  @Override
  protected TLCState getNextStates(Action action, SemanticNode pred, ActionItemList acts, Context c,
      TLCState s0, TLCState s1, INextStateFunctor search, CostModel cm) {
    if (!(search instanceof Worker)) {
      return getNextStatesImpl(action, pred, acts, c, s0, s1, search, cm);
    }
    Tree tree = disabled.get(action);
    if (knows(tree, s0, s1)) return s1;
    List<Tree> reads = new ArrayList<>();
    StateVec found = new StateVec(0);
    outermost = false;
    getNextStatesImpl(action, pred, acts, c, new Watched(s0, false, reads), s1, found, cm);
    outermost = true;
    if (found.size() == 0) note(tree, reads, s0, s1);
    for (int k = 0; k < found.size(); k++) search.addElement(s0, action, found.elementAt(k));
    return s1;
  }

  @Override
  public Value eval(
      SemanticNode expr, Context c, TLCState s0, TLCState s1, int control, CostModel cm) {
    return outermost && control == EvalControl.Clear
        ? evalOnce(expr, c, s0, s1, cm)
        : evalImpl(expr, c, s0, s1, control, cm);
  }

  private Value evalOnce(SemanticNode expr, Context c, TLCState s0, TLCState s1, CostModel cm) {
    Tree tree = holding.getOrDefault(expr, Collections.emptyMap()).get(c);
    if (tree == null || s1 == null || !(Thread.currentThread() instanceof Worker)) {
      return evalImpl(expr, c, s0, s1, EvalControl.Clear, cm);
    }
    if (knows(tree, s0, s1)) return BoolValue.ValTrue;
    List<Tree> reads = new ArrayList<>();
    TLCState from = new Watched(s0, false, reads), to = new Watched(s1, true, reads);
    outermost = false;
    Value result = evalImpl(expr, c, from, to, EvalControl.Clear, cm);
    outermost = true;
    if (result instanceof BoolValue && ((BoolValue) result).val) note(tree, reads, s0, s1);
    return result;
  }

  private boolean knows(Tree tree, TLCState s0, TLCState s1) {
    while (tree != null && tree.variable != null) tree = tree.byValue.get(print(tree, s0, s1));
    return tree != null && tree.known;
  }

  private void note(Tree tree, List<Tree> reads, TLCState s0, TLCState s1) {
    if (nodes > NODES_MAX) return;
    for (Tree read : reads) {
      if (tree.variable == null) {
        tree.variable = read.variable;
        tree.primed = read.primed;
        tree.byValue = new HashMap<>(2);
      }
      if (tree.variable != read.variable || tree.primed != read.primed) return;
      tree = tree.byValue.computeIfAbsent(print(read, s0, s1), unused -> {
        nodes++;
        return new Tree();
      });
    }
    tree.known = true;
  }

  private Long print(Tree read, TLCState s0, TLCState s1) {
    IValue value = (read.primed ? s1 : s0).lookup(read.variable);
    if (prints.size() > PRINTS_MAX) prints.clear();
    return value == null ? null : prints.computeIfAbsent(value, it -> it.fingerPrint(FP64.New()));
  }

  /** A state that notes the first read of each variable. No other way leads to its values. */
  private static final class Watched extends TLCState {
    private final TLCState state;
    private final boolean primed;
    private final List<Tree> reads;
    private final boolean[] seen = new boolean[vars.length];

    Watched(TLCState state, boolean primed, List<Tree> reads) {
      this.state = state;
      this.primed = primed;
      this.reads = reads;
    }

    public IValue lookup(UniqueString name) {
      int slot = name.getVarLoc();
      if (slot >= 0 && !seen[slot]) {
        seen[slot] = true;
        Tree read = new Tree();
        read.variable = name;
        read.primed = primed;
        reads.add(read);
      }
      return state.lookup(name);
    }

    public TLCState copy() { return this; } // for a function that is evaluated later
    public boolean containsKey(UniqueString name) { return lookup(name) != null; }
    public String toString() { return state.toString(); }

    public TLCState bind(UniqueString name, IValue value) { throw new IllegalStateException(); }
    public TLCState bind(SymbolNode name, IValue value) { throw new IllegalStateException(); }
    public TLCState unbind(UniqueString name) { throw new IllegalStateException(); }
    public TLCState deepCopy() { throw new IllegalStateException(); }
    public TLCState createEmpty() { throw new IllegalStateException(); }
    public StateVec addToVec(StateVec states) { throw new IllegalStateException(); }
    public void deepNormalize() { throw new IllegalStateException(); }
    public long fingerPrint() { throw new IllegalStateException(); }
    public boolean allAssigned() { throw new IllegalStateException(); }
    public Set<OpDeclNode> getUnassigned() { throw new IllegalStateException(); }
    public String toString(TLCState last) { throw new IllegalStateException(); }
  }

  // The rest forwards, as in TLC.

  protected TLCState getNextStatesAppl(Action action, OpApplNode pred, ActionItemList acts,
      Context c, TLCState s0, TLCState s1, INextStateFunctor search, CostModel cm) {
    return getNextStatesApplImpl(action, pred, acts, c, s0, s1, search, cm);
  }

  protected TLCState processUnchanged(Action action, SemanticNode expr, ActionItemList acts,
      Context c, TLCState s0, TLCState s1, INextStateFunctor search, CostModel cm) {
    return processUnchangedImpl(action, expr, acts, c, s0, s1, search, cm);
  }

  protected Value evalAppl(
      OpApplNode expr, Context c, TLCState s0, TLCState s1, int control, CostModel cm) {
    return evalApplImpl(expr, c, s0, s1, control, cm);
  }

  protected Value setSource(SemanticNode expr, Value value) {
    return value;
  }

  public TLCState enabled(
      SemanticNode pred, IActionItemList acts, Context c, TLCState s0, TLCState s1, CostModel cm) {
    return enabledImpl(pred, (ActionItemList) acts, c, s0, s1, cm);
  }

  protected TLCState enabledAppl(
      OpApplNode pred, ActionItemList acts, Context c, TLCState s0, TLCState s1, CostModel cm) {
    return enabledApplImpl(pred, acts, c, s0, s1, cm);
  }

  protected TLCState enabledUnchanged(
      SemanticNode expr, ActionItemList acts, Context c, TLCState s0, TLCState s1, CostModel cm) {
    return enabledUnchangedImpl(expr, acts, c, s0, s1, cm);
  }
}
