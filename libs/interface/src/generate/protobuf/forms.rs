//! Chooses the protobuf form of each type.

use std::{
    collections::{BTreeMap, VecDeque},
    ptr,
};

use super::{
    Count, Enum, Field, Kind, MAX_SIZE, Message, Rpc, Schema, Service, Shape,
    labels::{RESERVED, Scope, numbers, pascal, path_names, snake},
    unions::{Variant, resolve, variants},
};
use crate::{
    Interface,
    generate::{
        model::Model,
        types::{Composite, Member, Type},
    },
};

/// Adds a version's messages, and gives its services.
pub(super) fn add(schema: &mut Schema, interface: &Interface) -> Vec<Service> {
    let model = Model::new(interface, "");
    let names = path_names(interface.types().map(|one| &*one.name));
    let mut builder = Builder {
        model: &model,
        scope: Scope::new(names.iter().map(|name| &**name).chain(RESERVED)),
        values: Scope::default(),
        known: BTreeMap::new(),
        waiting: VecDeque::new(),
        limit: schema.size + MAX_SIZE,
        schema,
    };
    let mut services = Vec::new();
    for ((class, owner), name) in model.classes.iter().zip(interface.types()).zip(names) {
        let prefix = if class.added.is_some() { &*name } else { "" };
        let names = path_names(class.functions.iter().map(|function| &*function.name));
        let rpcs = class.functions.iter().zip(names).map(|(function, name)| {
            let mut message = |suffix, shape, content| {
                builder.message(&format!("{prefix}{name} {suffix}"), "", shape, content)
            };
            let result = match resolve(&model, &function.result).0 {
                Type::Null => Content::Members(&[]),
                _ => Content::Only("result", &function.result),
            };
            Rpc {
                request: message("request", Shape::Request, Content::Members(&function.arguments)),
                response: message("response", Shape::Wrapper("null"), result),
                name,
                docs: function.docs.clone(),
                method: owner.qualified(&function.name),
                is_query: function.is_query,
            }
        });
        services.push(Service {
            rpcs: rpcs.map(Into::into).collect(),
            name,
            docs: class.docs.clone(),
        });
    }
    while let Some((index, content)) = builder.waiting.pop_front() {
        builder.fill(index, content);
    }
    services
}

/// The source of a message's fields.
enum Content<'a> {
    Members(&'a [Member]),
    Only(&'static str, &'a Type),
    Items(&'a [Type]),
    Variants(Vec<Variant<'a>>),
}

struct Builder<'a> {
    model: &'a Model,
    schema: &'a mut Schema,
    scope: Scope,
    /// The values of all enums share one scope.
    values: Scope,
    /// The kind of each type with a message or an enum, and of the wrapper that adds null to it.
    known: BTreeMap<(*const Type, bool), Kind>,
    waiting: VecDeque<(usize, Content<'a>)>,
    limit: usize,
}

impl<'a> Builder<'a> {
    fn message(&mut self, name: &str, docs: &str, shape: Shape, content: Content<'a>) -> usize {
        let index = self.schema.messages.len();
        self.schema.size += match &content {
            Content::Members(members) => members.len(),
            Content::Only(..) => 1,
            Content::Items(items) => items.len(),
            Content::Variants(variants) => variants.len(),
        };
        self.schema.messages.push(Message {
            name: self.scope.claim(&pascal(name)),
            docs: docs.to_owned(),
            shape,
            fields: Vec::new(),
            by_number: BTreeMap::new(),
            by_member: BTreeMap::new(),
        });
        self.waiting.push_back((index, content));
        index
    }

    fn fill(&mut self, index: usize, content: Content<'a>) {
        let Message { name, shape, .. } = &self.schema.messages[index];
        let (owner, shape) = (name.clone(), shape.clone());
        let mut fields: Vec<Field> = match content {
            Content::Members(members) => {
                let is_tag = |name| matches!(&shape, Shape::Record(Some((tag, _))) if tag == name);
                let members = members.iter().filter(|member| !is_tag(&member.name));
                members.map(|member| self.member(&owner, member)).collect()
            }
            Content::Only(name, ty) => vec![self.required(&owner, name, ty)],
            // One hex digit keeps the members in order.
            Content::Items(items) => (items.iter().enumerate())
                .map(|(at, ty)| self.required(&owner, &format!("item_{at:x}"), ty))
                .collect(),
            Content::Variants(variants) => {
                variants.iter().map(|variant| self.variant(&owner, &shape, variant)).collect()
            }
        };
        // Java's generated classes have `getDescriptor` themselves.
        let mut scope = Scope::new(match shape {
            Shape::Request => vec!["descriptor", "key", "once", "stale"],
            Shape::OneOf(_) => vec!["descriptor", "variant"],
            _ => vec!["descriptor"],
        });
        let mut claiming = Vec::from_iter(&mut fields);
        claiming.sort_by_key(|field| field.name != field.member);
        claiming.into_iter().for_each(|field| field.name = scope.claim(&field.name));
        self.number(&mut fields);
        fields.into_iter().for_each(|field| self.schema.messages[index].push(field));
    }

    fn number(&self, fields: &mut [Field]) {
        let texts = fields.iter().map(|it| format!("{}\0{}", self.schema.form(it), it.member));
        let numbers = numbers(&Vec::from_iter(texts));
        fields.iter_mut().zip(numbers).for_each(|(field, number)| field.number = number);
    }

    fn member(&mut self, owner: &str, member: &'a Member) -> Field {
        let Member { name, ty, .. } = member;
        let (place, (core, takes_null)) = (format!("{owner} {name}"), resolve(self.model, ty));
        let field = if member.is_required || (member.begins_empty && !takes_null) {
            self.required(owner, name, ty)
        } else if member.null_differs || member.has_default {
            field(name, Count::One, self.item(&place, ty))
        } else {
            field(name, Count::One, self.kind(&place, core))
        };
        let format = match core {
            Type::Time => "A time such as 2030-01-31T12:00:00Z.",
            Type::Uuid => "A UUID.",
            _ => "",
        };
        Field {
            docs: format!("{}\n{format}", member.docs).trim().to_owned(),
            unset: field.unset.filter(|_| member.is_required),
            ..field
        }
    }

    /// The field of a value that is always there.
    fn required(&mut self, owner: &str, name: &str, ty: &'a Type) -> Field {
        let (place, (core, takes_null)) = (format!("{owner} {name}"), resolve(self.model, ty));
        let (count, kind, unset) = match core {
            _ if takes_null => (Count::One, self.kind(&place, core), Some("null")),
            Type::List(item) if !self.is_byte(item) => {
                (Count::List, self.item(&place, item), Some("[]"))
            }
            Type::Map(item) if resolve(self.model, item).0 != &Type::Any => {
                (Count::Map, self.item(&place, item), Some("{}"))
            }
            _ => (Count::One, self.kind(&place, core), None),
        };
        Field { unset, ..field(name, count, kind) }
    }

    fn variant(&mut self, owner: &str, shape: &Shape, variant: &Variant<'a>) -> Field {
        let place = format!("{owner} {}", variant.name);
        let kind = match (shape, variant.data) {
            (_, None) => Kind::Unit,
            (Shape::OneOf(Some(_)), _) if self.schema.size > self.limit => Kind::Json,
            (Shape::OneOf(Some(tag)), Some(record)) => {
                let shape = Shape::Record(Some((tag.clone(), variant.name.to_owned())));
                Kind::Message(self.message(&place, "", shape, Content::Members(record.fields())))
            }
            (_, Some(data)) => self.item(&place, data),
        };
        Field { docs: variant.docs.to_owned(), ..field(variant.name, Count::One, kind) }
    }

    fn is_byte(&self, ty: &Type) -> bool {
        matches!(resolve(self.model, ty), (Type::Integer { is_signed: false, bits: 8, .. }, false))
    }

    /// The kind of a value that cannot be left unset, as in a list.
    fn item(&mut self, place: &str, ty: &'a Type) -> Kind {
        let (core, takes_null) = resolve(self.model, ty);
        match self.kind(place, core) {
            kind if !takes_null || kind == Kind::Json => kind,
            _ => self.once((core, true), |builder| {
                let (name, content) = (format!("{place} or null"), Content::Only("value", ty));
                Kind::Message(builder.message(&name, "", Shape::Wrapper("null"), content))
            }),
        }
    }

    /// The kind of a resolved type, apart from null.
    fn kind(&mut self, place: &str, ty: &'a Type) -> Kind {
        let (name, docs, shape, content) = match ty {
            Type::Bool => return Kind::Bool,
            &Type::Integer { is_signed, bits: bits @ ..=64, .. } => {
                return Kind::Integer { is_signed, is_wide: bits == 64 };
            }
            Type::Float => return Kind::Double,
            Type::Text | Type::Uuid | Type::Time | Type::Constant(_) => return Kind::Text,
            Type::List(item) if self.is_byte(item) => return Kind::Bytes,
            Type::Map(item) if resolve(self.model, item).0 == &Type::Any => return Kind::Json,
            Type::List(_) => (place, "", Shape::Wrapper("[]"), Content::Only("items", ty)),
            Type::Map(_) => (place, "", Shape::Wrapper("{}"), Content::Only("items", ty)),
            Type::Tuple(items) => (place, "", Shape::Tuple(items.len()), Content::Items(items)),
            Type::Record(Composite { name, docs, members }) => {
                (&**name, &**docs, Shape::Record(None), Content::Members(members))
            }
            Type::Union(union) => return self.once((ty, false), |builder| builder.union(union)),
            _ => return Kind::Json,
        };
        self.once((ty, false), |builder| Kind::Message(builder.message(name, docs, shape, content)))
    }

    fn once(&mut self, key: (&Type, bool), make: impl FnOnce(&mut Self) -> Kind) -> Kind {
        let key = (ptr::from_ref(key.0), key.1);
        if let Some(kind) = self.known.get(&key) {
            return *kind;
        }
        let kind = if self.schema.size > self.limit { Kind::Json } else { make(self) };
        self.known.insert(key, kind);
        kind
    }

    fn union(&mut self, union: &'a Composite) -> Kind {
        let Some((tag, variants)) = variants(self.model, union) else { return Kind::Json };
        if variants.iter().any(|variant| variant.data.is_some()) {
            let (shape, content) = (Shape::OneOf(tag.map(Into::into)), Content::Variants(variants));
            return Kind::Message(self.message(&union.name, &union.docs, shape, content));
        }
        let name = self.scope.claim(&pascal(&union.name));
        let mut claim =
            |value| self.values.claim(&format!("{}_{}", snake(&name), snake(value)).to_uppercase());
        let zero = claim("unspecified");
        let mut values = Vec::from_iter(variants.iter().map(|variant| Field {
            name: claim(variant.name),
            docs: variant.docs.to_owned(),
            ..field(variant.name, Count::One, Kind::Unit)
        }));
        self.number(&mut values);
        self.schema.size += values.len();
        self.schema.enums.push(Enum { name, docs: union.docs.clone(), zero, values });
        Kind::Enum(self.schema.enums.len() - 1)
    }
}

fn field(member: &str, count: Count, kind: Kind) -> Field {
    let name = snake(member) + if kind == Kind::Json { "_json" } else { "" };
    let (member, docs) = (member.to_owned(), String::new());
    Field { member, name, docs, number: 0, count, kind, unset: None, may_have_sign: false }
}
