"""Draws changes of one expression or statement, evenly from all that are possible."""

import ast
import copy
import gc
import importlib
from pathlib import Path
from random import Random
from types import CodeType, FunctionType
from typing import NamedTuple

import vard_http

PACKAGES = (
    "_replica",
    "_statemachine",
    "_storage",
    "_api/v3",
    "_rejoin",
    "_standby",
    "_backup",
)

_ROOT = Path(vard_http.__file__).parent
_FUNCTIONS = ast.FunctionDef | ast.AsyncFunctionDef
_PAIRS = ((ast.Lt, ast.LtE), (ast.Gt, ast.GtE), (ast.Eq, ast.NotEq))
_OTHER_OPERATOR = dict(_PAIRS) | {second: first for first, second in _PAIRS}


class Mutant(NamedTuple):
    path: str
    function: str
    line: int
    number: int
    """Its position among the changes of that file."""
    before: str
    after: str

    @property
    def module(self):
        return "vard_http." + self.path.removesuffix(".py").replace("/", ".")

    def __str__(self):
        return f"{self.path}:{self.line} {self.function}: `{self.before}` -> `{self.after}`"


def draw(seed, count, places=PACKAGES):
    """Takes at most one from a function, so that any of them can be applied together."""
    roots = {_ROOT / place for place in places}
    paths = sorted(path for path in _ROOT.rglob("*.py") if roots & {path, *path.parents})
    candidates = [
        (path.relative_to(_ROOT).as_posix(), number, *change)
        for path in paths
        for number, change in enumerate(_changes(ast.parse(path.read_bytes())))
    ]
    Random(seed).shuffle(candidates)
    drawn = {}
    while candidates and len(drawn) < count:
        path, number, function, old, new = candidates.pop()
        mutant = Mutant(path, function.name, old.lineno, number, ast.unparse(old), ast.unparse(new))
        drawn.setdefault(function, mutant)
    return list(drawn.values())


def _changes(scope):
    """Yields a function, a node in it, and a replacement."""
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _changes(node)
        elif isinstance(node, _FUNCTIONS):
            for statement in node.body:
                for inner in _walk(statement):
                    yield from ((node, old, new) for old, new in _replacements(inner, node))


def _walk(node):
    """Leaves out what only builds a text."""
    match node:
        case ast.JoinedStr() | ast.Assert() | ast.Expr(ast.Call(ast.Attribute(ast.Name("log")))):
            return
    yield node
    for child in ast.iter_child_nodes(node):
        yield from _walk(child)


def _replacements(node, function):
    match node:
        case ast.If(test) | ast.IfExp(test):
            yield test, ast.Constant(value=False)
            yield test, ast.Constant(value=True)
        case ast.BoolOp(operator, operands):
            for dropped in operands:
                rest = [each for each in operands if each is not dropped]
                yield node, ast.BoolOp(operator, rest) if rest[1:] else rest[0]
        case ast.Compare(left, [operator], right) if type(operator) in _OTHER_OPERATOR:
            yield node, ast.Compare(left, [_OTHER_OPERATOR[type(operator)]()], right)
        case ast.BinOp(left, ast.Add() | ast.Sub(), _):
            yield node, left
        case ast.Call(ast.Name("min" | "max" as name)):
            other = copy.copy(node)
            other.func = ast.Name("max" if name == "min" else "min", ast.Load())
            yield node, other
        case ast.Constant(bool(value)):
            yield node, ast.Constant(not value)
        case ast.Expr(ast.Call() | ast.Await()) | ast.AugAssign() | ast.Delete():
            yield node, ast.Pass()
        # Without an attribute from its constructor, an object fails at its first use.
        case ast.Assign([ast.Attribute() | ast.Subscript()]) if function.name != "__init__":
            yield node, ast.Pass()


def compile_mutant(mutant):
    """Returns the loaded function, and the code to put into it."""
    path = importlib.import_module(mutant.module).__file__
    tree = ast.parse(Path(path).read_bytes())
    function, old, new = list(_changes(tree))[mutant.number]

    class Replace(ast.NodeTransformer):
        def visit(self, node):
            return ast.copy_location(new, old) if node is old else self.generic_visit(node)

    def is_wanted(code):
        line = min(each.lineno for each in (function, *function.decorator_list))
        return (code.co_filename, code.co_name, code.co_firstlineno) == (path, function.name, line)

    functions = (each for each in gc.get_objects() if type(each) is FunctionType)
    loaded = next(each for each in functions if is_wanted(each.__code__))
    Replace().visit(function)
    if loaded.__closure__:  # Removing a `super()` must not remove the cell that it needs.
        function.body.append(ast.Expr(ast.Name("__class__", ast.Load())))
    module = compile(ast.fix_missing_locations(tree), path, "exec")
    return loaded, next(filter(is_wanted, _nested_code(module)))


def _nested_code(code):
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested_code(constant)
