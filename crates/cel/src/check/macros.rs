//! Types and costs of the macros that go over lists, maps and optional values.

use super::{Checker, Typed, is_bool};
use crate::ast::{Fold, FoldKind};
use crate::cost::{self, Size};
use crate::program::{FoldNode, Node};
use crate::trail::{Step, Trail};
use crate::types::{Bounded, Type};

impl Checker<'_> {
    /// The variables of a macro over that type.
    fn bound(&mut self, at: usize, fold: &Fold, range: &Typed) -> Vec<Bounded> {
        let any = || Bounded::unlimited(Type::Dyn);
        let pairs = fold.names.len() == 2;
        let (key, value) = match (&range.ty, fold.kind) {
            (ty, FoldKind::Bind) => (any(), Bounded { ty: ty.clone(), max: range.size.max }),
            (Type::Optional(inner), FoldKind::OptMap | FoldKind::OptFlatMap) => (any(), Bounded::unlimited(inner.as_ref().clone())),
            (Type::Dyn, _) => (any(), any()),
            (Type::List(list), kind) if !matches!(kind, FoldKind::OptMap | FoldKind::OptFlatMap) => (Type::Int.into(), list.items.clone()),
            (Type::Map(map), _) if pairs => (map.key.clone(), map.value.clone()),
            (Type::Map(map), _) => (any(), map.key.clone()),
            (other, _) => {
                self.fault(at, format!("expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"));
                (any(), any())
            }
        };
        if pairs { vec![key, value] } else { vec![value] }
    }

    pub(super) fn fold(&mut self, at: usize, fold: &Fold) -> Typed {
        if matches!(fold.kind, FoldKind::Sort) && self.env.hides("sortBy") {
            return self.fault(at, "undeclared reference to 'sortBy' (in container '')");
        }
        let range = self.expr(&fold.range);
        let bound = self.bound(fold.range.at, fold, &range);
        let depth = self.locals.len();
        for (index, (name, value)) in fold.names.iter().zip(&bound).enumerate() {
            let is_key = index == 0 && (bound.len() == 2 || !matches!(range.ty, Type::List(_)));
            let trail = match fold.kind {
                FoldKind::OptMap | FoldKind::OptFlatMap => Trail::Start,
                FoldKind::Bind => range.trail.clone(),
                _ => self.step(&range.trail, if is_key { Step::Key } else { Step::Inner }),
            };
            self.locals.push((name.clone(), value.clone(), trail));
        }
        let filter = fold.filter.as_ref().map(|filter| self.expr(filter));
        let body = self.expr(&fold.body);
        self.locals.truncate(depth);
        if let Some(wrong) = filter.as_ref().filter(|filter| !is_bool(&filter.ty)) {
            return self.mismatch(at, "_?_:_", &[&wrong.ty, &Type::list(body.ty.clone()), &Type::list(body.ty.clone())], false);
        }
        let decides = matches!(fold.kind, FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne | FoldKind::Filter);
        if decides && !is_bool(&body.ty) {
            let name = match fold.kind {
                FoldKind::All => "_&&_",
                FoldKind::Exists => "_||_",
                _ => return self.mismatch(at, "_?_:_", &[&body.ty, &Type::Int, &Type::Int], false),
            };
            return self.mismatch(at, name, &[&Type::Bool, &body.ty], false);
        }
        let item = bound.last().cloned().unwrap_or(Bounded::unlimited(Type::Dyn));
        let made = Bounded { ty: body.ty.clone(), max: body.size.max };
        // What each turn costs besides filter and body, as upstream expands the macro.
        let (ty, step) = match fold.kind {
            FoldKind::All => (Type::Bool, 3),
            FoldKind::Exists => (Type::Bool, 4),
            FoldKind::ExistsOne => (Type::Bool, 2),
            FoldKind::Filter | FoldKind::Sort => (Type::list(item), cost::LIST + 3),
            FoldKind::List => (Type::list(made), cost::LIST + 2),
            FoldKind::Map => (Type::map(bound.first().map_or(Type::Dyn, |key| key.ty.clone()), made), 3),
            FoldKind::Entries => (body.ty.clone(), 2),
            FoldKind::OptMap => (Type::optional(body.ty.clone()), 1),
            FoldKind::OptFlatMap | FoldKind::Bind => (body.ty.clone(), 1),
        };
        let turns = if matches!(fold.kind, FoldKind::OptMap | FoldKind::OptFlatMap | FoldKind::Bind) { 1 } else { range.size.max };
        let turn = filter.as_ref().map_or(0, |filter| filter.cost).saturating_add(body.cost).saturating_add(step);
        let cost = range.cost.saturating_add(turn.saturating_mul(turns)).saturating_add(1);
        let size = match fold.kind {
            FoldKind::Bind => body.size,
            _ if cost::is_scalar(&ty) => Size::ONE,
            _ => Size::up_to(turns),
        };
        let node =
            FoldNode { kind: fold.kind, range: range.node, pairs: fold.names.len() == 2, filter: filter.map(|f| f.node), body: body.node };
        Typed::new(Node::Fold(Box::new(node)), ty, size, cost)
    }
}
