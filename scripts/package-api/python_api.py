"""Prints the changes of the Python client that would break a program, one on each line.

Usage: python_api.py OLD_TREE NEW_TREE

Griffe compares names, bases and parameters. This adds annotations, `async`, the fields of tuples
and abstract members. Annotations are compared as unions, so a wider class counts as a change.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import griffe
from griffe import Attribute, Class, Expr, Function, Object


def resolve(name: object, scope: Object) -> Object | None:
    """The package's own object that an expression names."""
    if not isinstance(name, Expr) or not name.canonical_path.startswith("raftkv."):
        return None
    try:
        return target(scope.modules_collection[name.canonical_path])
    except KeyError:
        return None


def target(member: Object | griffe.Alias) -> Object:
    return member.final_target if isinstance(member, griffe.Alias) else member


def members(owner: Object) -> dict[str, Object]:
    return {name: target(each) for name, each in owner.all_members.items() if each.is_public}


def classes(module: Object) -> Iterator[Class]:
    for member in members(module).values():
        if isinstance(member, Class):
            yield member
        elif member.is_module:
            yield from classes(member)


def unwrap_methods(owner: Class) -> None:
    """Gives a method such as `get = _blocking(AsyncClient.get)` its signature."""
    for name, member in members(owner).items():
        if isinstance(member, Attribute) and isinstance(member.value, griffe.ExprCall):
            arguments = member.value.arguments
            inner = resolve(arguments[0], owner) if arguments else None
            if isinstance(inner, Function):
                # A second argument converts the result.
                returns = inner.returns if len(arguments) == 1 else None
                owner.set_member(name, Function(name, parameters=inner.parameters, returns=returns))


def load(tree: str) -> Object:
    sources = Path(tree, "client/python/src")
    package = target(griffe.load("raftkv", search_paths=[sources], allow_inspection=False))
    if "_pytest_plugin" in package.members:
        package["_pytest_plugin"].public = True
    for each in classes(package):
        unwrap_methods(each)
    return package


def hide_internals(package: Object) -> None:
    """Leaves out the constructors that require an instance of a class that is not exported."""
    exported = list(classes(package))
    for each, parameters in [(each, each.parameters) for each in exported]:
        needed = [resolve(one.annotation, each) for one in parameters if one.required]
        if any(isinstance(one, Class) and one not in exported for one in needed):
            each.set_member("__init__", Function("__init__"))
            each["__init__"].public = False


def union(annotation: str | Expr | None, scope: Object) -> set[str]:
    """The alternatives of a type, with the package's aliases expanded."""
    match annotation:
        case griffe.ExprBinOp(left=left, right=right):
            return union(left, scope) | union(right, scope)
        case griffe.ExprSubscript(canonical_path="typing.Literal", slice=values):
            return set(
                map(str, values.elements if isinstance(values, griffe.ExprTuple) else [values])
            )
        case griffe.ExprName():
            alias = resolve(annotation, scope)
            if isinstance(alias, Attribute) and not isinstance(alias.value, griffe.ExprCall):
                return union(alias.value, scope)
            return {annotation.name}
        case Expr():
            return {"".join(" | ".join(sorted(union(part, scope))) for part in annotation)}
    return {annotation or "Any"}


def fits(given: set[str], wanted: set[str]) -> bool:
    return given <= wanted or "Any" in given or bool(wanted & {"Any", "object"})


def signature_changes(old: Function, new: Function) -> Iterator[str]:
    if ("async" in old.labels) != ("async" in new.labels):
        yield "changed between blocking and async"
    if str(old.returns) != "None" and not fits(union(new.returns, new), union(old.returns, old)):
        yield f"returns {new.returns}, which does not fit the released {old.returns}"
    for before in old.parameters:
        if before.name in new.parameters:
            after = new.parameters[before.name]
            if not fits(union(before.annotation, old), union(after.annotation, new)):
                yield f"{before.name} no longer takes all of the released {before.annotation}"


def derives(owner: Class, base: str) -> bool:
    bases = [one for each in [owner, *owner.mro()] for one in each.bases]
    return any(isinstance(one, Expr) and one.canonical_path == base for one in bases)


def fields(owner: Class) -> list[str]:
    return [name for name, one in members(owner).items() if "instance-attribute" in one.labels]


def required(owner: Class) -> set[str]:
    """The members that a program's subclass or dictionary must have."""
    if derives(owner, "typing.Protocol"):
        return set(members(owner))
    if derives(owner, "typing.TypedDict") and str(owner.keywords.get("total")) != "False":
        return {name for name in fields(owner) if "NotRequired" not in str(owner[name].annotation)}
    return {name for name, one in owner.all_members.items() if "abstractmethod" in one.labels}


def own_changes(old: Object, new: Object) -> Iterator[str]:
    if isinstance(old, Function) and isinstance(new, Function):
        for before in old.overloads or [old]:
            each = [list(signature_changes(before, after)) for after in new.overloads or [new]]
            yield from min(each, key=len)
    elif isinstance(old, Attribute) and isinstance(new, Attribute):
        if not fits(union(new.annotation, new), union(old.annotation, old)):
            yield f"is {new.annotation}, which does not fit the released {old.annotation}"
    elif isinstance(old, Class) and isinstance(new, Class):
        if derives(old, "typing.NamedTuple") and fields(old) != fields(new):
            yield "unpacks into other fields"
        for name in required(new) - required(old):
            yield f"requires the new member {name}"


def changes(old: Object, new: Object) -> Iterator[str]:
    yield from (f"{old.path}: {change}" for change in own_changes(old, new))
    current = members(new)
    for name, member in members(old).items():
        if name in current:
            yield from changes(member, current[name])


def griffe_changes(old: Object, new: Object) -> Iterator[str]:
    exported = list(classes(old))
    for found in griffe.find_breaking_changes(old, new):
        if isinstance(found, griffe.ClassRemovedBaseBreakage) and isinstance(found.obj, Class):
            base = resolve(found.old_value[0], old)
            inherited = [each.name for each in found.obj.mro()]
            if base and (base not in exported or base.name in inherited):
                continue
        value = found.old_value or found.new_value
        detail = f": {value.name}" if isinstance(value, griffe.Parameter) else ""
        yield f"{found.obj.path}: {found.kind.value}{detail}"


if __name__ == "__main__":
    released, working = map(load, sys.argv[1:])
    hide_internals(released)
    for line in sorted({*griffe_changes(released, working), *changes(released, working)}):
        print(line)
